# For Kubernetes 1.30 or newer, which has preStop.sleep, with cert-manager. Give each cluster a namespace of its own.
# First create the secrets "redis" and "gateway", as the README describes.

apiVersion: v1
kind: ConfigMap
metadata: { name: settings }
data: { QUOTA_MIB: "1024" }
---
# Uploads and results. All nodes mount this volume, so it needs a storage class such as NFS, EFS or Filestore.
# User 1000 must be able to write to its root. Kubernetes often ignores fsGroup on such a volume, so set the owner at the server.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data }
spec:
  accessModes: [ReadWriteMany]
  resources: { requests: { storage: 100Gi } }
---
# With these settings, a crash loses no job and no bill. For a hosted Redis, change REDIS_URL below instead.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: redis }
spec:
  serviceName: redis
  selector: { matchLabels: { app: redis } }
  template:
    metadata: { labels: { app: redis } }
    spec:
      securityContext: { runAsNonRoot: true, runAsUser: 999, fsGroup: 999, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: redis
          image: redis:8
          args: [--appendonly, "yes", --appendfsync, always, --maxmemory-policy, noeviction, --requirepass, $(REDIS_PASSWORD)]
          env: [{ name: REDIS_PASSWORD, valueFrom: { secretKeyRef: { name: redis, key: REDIS_PASSWORD } } }]
          readinessProbe: { tcpSocket: { port: 6379 }, periodSeconds: 2 }
          resources: { requests: { cpu: 100m, memory: 512Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: redis, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: redis }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
---
apiVersion: v1
kind: Service
metadata: { name: redis }
spec:
  selector: { app: redis }
  ports: [{ port: 6379 }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: redis }
spec:
  podSelector: { matchLabels: { app: redis } }
  ingress: [{ from: [{ podSelector: { matchLabels: { app: cluster } } }] }]
---
# The authority of this cluster. No pod mounts its secret.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: { name: self-signed }
spec: { selfSigned: {} }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: cluster-authority }
spec:
  secretName: cluster-authority
  commonName: cluster-authority
  isCA: true
  duration: 87600h
  # With a new key, renewed nodes and the others would refuse each other.
  privateKey: { algorithm: ECDSA, rotationPolicy: Never }
  issuerRef: { name: self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: { name: cluster }
spec: { ca: { secretName: cluster-authority } }
---
# One certificate for each role: src/deployment.ts accepts it for the pods of that role. Nodes expect the name localhost at every address.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: worker }
spec:
  secretName: worker-certs
  commonName: worker
  dnsNames: [localhost]
  uris: ["rpcnet:role:worker"]
  usages: [digital signature, server auth, client auth]
  duration: 168h
  privateKey: { algorithm: ECDSA, rotationPolicy: Always }
  issuerRef: { name: cluster }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: gateway }
spec:
  secretName: gateway-certs
  commonName: gateway
  dnsNames: [localhost]
  uris: ["rpcnet:role:gateway"]
  usages: [digital signature, server auth, client auth]
  duration: 168h
  privateKey: { algorithm: ECDSA, rotationPolicy: Always }
  issuerRef: { name: cluster }
---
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
  # A worker that no node can reach takes some seconds to find that out.
  minReadySeconds: 20
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector: { matchLabels: { app: cluster, role: worker } }
  template:
    metadata: { labels: { app: cluster, role: worker } }
    spec:
      # SIGTERM lets calls go on for 10 s (graceMs of joinCluster).
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: cluster:1
          args: [dist/worker.js]
          env:
            - { name: CLUSTER_NAME, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # An eighth of the memory that is requested below.
            - { name: MAX_BUFFERED_MIB, value: "64" }
            - { name: REDIS_PASSWORD, valueFrom: { secretKeyRef: { name: redis, key: REDIS_PASSWORD } } }
            - { name: REDIS_URL, value: "redis://:$(REDIS_PASSWORD)@redis:6379" }
          envFrom:
            - configMapRef: { name: settings }
          # Leaves 10 minutes for what the program does before it joins, such as loading a model.
          startupProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 1, failureThreshold: 600 }
          # A busy worker can take seconds to respond. With a short timeout, abandoned probes would pile up and delay the liveness probe.
          readinessProbe: { httpGet: { path: /readyz, port: 9700 }, periodSeconds: 2, timeoutSeconds: 30 }
          # Restarts a worker that is blocked for a minute.
          livenessProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 10, timeoutSeconds: 30, failureThreshold: 2 }
          resources: { requests: { cpu: 100m, memory: 512Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: certs, mountPath: /app/certs, readOnly: true }, { name: data, mountPath: /app/.data }]
      volumes: [{ name: certs, secret: { secretName: worker-certs } }, { name: data, persistentVolumeClaim: { claimName: data } }]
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
      securityContext: { runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: gateway
          image: cluster:1
          args: [dist/gateway.js]
          env:
            - { name: CLUSTER_NAME, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # An eighth of the memory that is requested below.
            - { name: MAX_BUFFERED_MIB, value: "64" }
            - { name: REDIS_PASSWORD, valueFrom: { secretKeyRef: { name: redis, key: REDIS_PASSWORD } } }
            - { name: REDIS_URL, value: "redis://:$(REDIS_PASSWORD)@redis:6379" }
          envFrom:
            - configMapRef: { name: settings }
            - secretRef: { name: gateway }
          readinessProbe: { httpGet: { path: /readyz, port: 9700 }, periodSeconds: 2 }
          livenessProbe: { httpGet: { path: /livez, port: 9700 }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
          # Requests still arrive until all machines know that this pod is going.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          resources: { requests: { cpu: 100m, memory: 512Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: certs, mountPath: /app/certs, readOnly: true }, { name: data, mountPath: /app/.data }]
      volumes: [{ name: certs, secret: { secretName: gateway-certs } }, { name: data, persistentVolumeClaim: { claimName: data } }]
---
apiVersion: v1
kind: Service
metadata: { name: gateway }
spec:
  selector: { app: cluster, role: gateway }
  ports: [{ port: 80, targetPort: 8080 }]
---
# Only nodes and their callers reach the nodes; everyone reaches the gateway, and the namespace "monitoring" the metrics.
# Prometheus finds the nodes from there at http://cluster.NAMESPACE.svc:9700/sd
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: cluster }
spec:
  podSelector: { matchLabels: { app: cluster } }
  ingress:
    - from: [{ podSelector: { matchLabels: { app: cluster } } }]
    # Callers of createPool, and operators.
    - from: [{ podSelector: { matchLabels: { calls: cluster } } }]
      ports: [{ port: 4001 }]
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
