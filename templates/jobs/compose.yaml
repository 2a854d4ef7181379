# docker compose up --build                       http://127.0.0.1:8080 answers
# docker compose --profile monitoring up --build  the same, and http://127.0.0.1:3000 shows the metrics
# First create the file .env with the secrets, as the README describes.
x-settings: &settings
  REDIS_URL: redis://:${REDIS_PASSWORD:?see the README}@redis:6379
  QUOTA_MIB: ${QUOTA_MIB:-}
  SLOW_MS: ${SLOW_MS:-}
x-node: &node # Each service gets an image name of its own: parallel builds of one name can fail.
  build: .
  environment: *settings
  volumes: ["certs:/app/certs:ro", "data:/app/.data"]
  depends_on: { certs: { condition: service_completed_successfully }, redis: { condition: service_started } }
  networks: { default: { aliases: [cluster] } }
  init: true # As process 1, a node would ignore SIGTERM until it has joined.
  restart: unless-stopped
  stop_grace_period: 30s
x-existing: &existing # Docker would create a missing file as a folder.
  { type: bind, read_only: true, bind: { create_host_path: false } }

services:
  gateway:
    <<: *node
    command: dist/gateway.js
    environment:
      <<: *settings
      JWT_SECRET: ${JWT_SECRET:?see the README}
      LOGIN_URL: ${LOGIN_URL:-}
      COOKIE_DOMAIN: ${COOKIE_DOMAIN:-}
      WEBHOOK_URL: ${WEBHOOK_URL:-}
      WEBHOOK_SECRET: ${WEBHOOK_SECRET:-}
    # For other machines too: "8080:8080".
    # 4001 is for commands such as: npx rpcnet ui 127.0.0.1:4001
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:4001:4001"]
  worker:
    <<: *node
    command: dist/worker.js
    deploy: { replicas: 2 }
  # With these settings, a crash loses no job and no bill.
  redis:
    image: redis:8
    command: [--appendonly, "yes", --appendfsync, always, --maxmemory-policy, noeviction, --requirepass, "${REDIS_PASSWORD}"]
    volumes: ["redis:/data"]
    restart: unless-stopped
  # Only you can read your key, so this copies it for the user of the nodes, and exits.
  certs:
    build: .
    user: root
    network_mode: none
    entrypoint: [sh, -c, "install -o 1000 -m 400 /source/* /certs"]
    volumes:
      - certs:/certs
      # Not the whole folder: it also has the key of the authority. In a fresh clone, run: npx rpcnet certs
      - { <<: *existing, source: ./certs/test_cert.pem, target: /source/test_cert.pem }
      - { <<: *existing, source: ./certs/test_key.pem, target: /source/test_key.pem }
      - { <<: *existing, source: ./certs/ca_cert.pem, target: /source/ca_cert.pem }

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

volumes:
  certs:
  data:
  redis:

configs:
  datasource:
    content: |
      apiVersion: 1
      datasources: [{ name: Prometheus, type: prometheus, url: 'http://prometheus:9090', isDefault: true }]
