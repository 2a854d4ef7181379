# docker compose up --build                       http://127.0.0.1:8080 answers
# docker compose --profile monitoring up --build  the same, and http://127.0.0.1:3000 shows the metrics
x-node: &node # Each service gets an image name of its own: parallel builds of one name can fail.
  build: .
  # Not the whole folder: it also has the key of the authority.
  volumes:
    - ./certs/test_cert.pem:/app/certs/test_cert.pem:ro
    - ./certs/test_key.pem:/app/certs/test_key.pem:ro
    - ./certs/ca_cert.pem:/app/certs/ca_cert.pem:ro
  networks: { default: { aliases: [cluster] } }
  restart: unless-stopped
  stop_grace_period: 30s

services:
  gateway:
    <<: *node
    command: dist/gateway.js
    # For other machines too: "8080:8080".
    # 4001 is for commands such as: npx rpcnet ui 127.0.0.1:4001
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:4001:4001"]
  worker:
    <<: *node
    command: dist/worker.js
    deploy: { replicas: 2 }

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus
    volumes: [./deploy/prometheus.yml:/etc/prometheus/prometheus.yml:ro, ./deploy/alerts.yml:/etc/prometheus/alerts.yml:ro]
    ports: ["127.0.0.1:9090:9090"]
  grafana:
    profiles: [monitoring]
    image: grafana/grafana
    environment:
      { GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Admin, GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboard.json }
    volumes: [./deploy/dashboard.json:/dashboard.json:ro]
    configs: [{ source: datasource, target: /etc/grafana/provisioning/datasources/prometheus.yaml }]
    ports: ["127.0.0.1:3000:3000"]

configs:
  datasource:
    content: |
      apiVersion: 1
      datasources: [{ name: Prometheus, type: prometheus, url: 'http://prometheus:9090', isDefault: true }]
