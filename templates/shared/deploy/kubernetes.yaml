# For Kubernetes 1.30 or newer, which has preStop.sleep.
# The nodes need their certificates first:
#   kubectl create secret generic cluster-certs --from-file=tls.crt=certs/test_cert.pem --from-file=tls.key=certs/test_key.pem --from-file=ca.crt=certs/ca_cert.pem

# All nodes join through this name. It leads to them even before they are ready.
apiVersion: v1
kind: Service
metadata: { name: cluster }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: cluster }
  ports: [{ port: 4001 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: worker }
spec:
  replicas: 3
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector: { matchLabels: { app: cluster, role: worker } }
  template:
    metadata: { labels: { app: cluster, role: worker } }
    spec:
      # SIGTERM lets calls go on for 10 s (graceMs of joinCluster).
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: cluster:1
          args: [dist/worker.js]
          # Leaves 10 minutes for what the program does before it joins, such as loading a model.
          startupProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 1, failureThreshold: 600 }
          readinessProbe: { httpGet: { path: /readyz, port: 9700 }, periodSeconds: 2 }
          # Restarts a worker that is blocked for a minute.
          livenessProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
          resources: { requests: { cpu: 500m, memory: 256Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: certs, mountPath: /app/certs, readOnly: true }]
      volumes: [{ name: certs, secret: { secretName: cluster-certs } }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: gateway }
spec:
  replicas: 2
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector: { matchLabels: { app: cluster, role: gateway } }
  template:
    metadata: { labels: { app: cluster, role: gateway } }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: gateway
          image: cluster:1
          args: [dist/gateway.js]
          readinessProbe: { httpGet: { path: /readyz, port: 9700 }, periodSeconds: 2 }
          livenessProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
          # Requests still arrive until all machines know that this pod is going.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          resources: { requests: { cpu: 500m, memory: 256Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: certs, mountPath: /app/certs, readOnly: true }]
      volumes: [{ name: certs, secret: { secretName: cluster-certs } }]
---
apiVersion: v1
kind: Service
metadata: { name: gateway }
spec:
  selector: { app: cluster, role: gateway }
  ports: [{ port: 80, targetPort: 8080 }]
---
# Only the nodes reach each other; everyone reaches the gateway, and the namespace "monitoring" the metrics.
# Prometheus finds the nodes from there at http://cluster.NAMESPACE.svc:9700/sd
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: cluster }
spec:
  podSelector: { matchLabels: { app: cluster } }
  ingress:
    - from: [{ podSelector: { matchLabels: { app: cluster } } }]
    - ports: [{ port: 8080 }]
    - from: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } } }]
      ports: [{ port: 9700 }]
---
# When machines are emptied, pods go one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: cluster }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: cluster } }
