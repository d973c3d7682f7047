# A three-node cluster that tolerates the loss of any one node. Each node is both broker and controller.
#
#   docker compose up --build --wait
#
# Clients on this machine:          localhost:19092,localhost:19093,localhost:19094
# Clients in the compose network:   tidemark-1:9092,tidemark-2:9092,tidemark-3:9092
#
# Both work unchanged, including with Kafka clients: each node has one listener per network and advertises the matching addresses.
# There is no authentication. docker-compose.secure.yml adds TLS, authentication and ACLs.
#
# The monitoring profile adds Prometheus (http://localhost:9090) and Grafana (http://localhost:3000); see docs/operations/monitoring.md.
#
#   docker compose --profile monitoring up --build --wait
name: tidemark

x-settings: &settings
  # The first listener serves the Compose network. The second is published below, on localhost only.
  # Any client on the Compose network has full access; TIDEMARK_INSECURE acknowledges this.
  TIDEMARK_LISTEN: 0.0.0.0:9092,0.0.0.0:19092
  TIDEMARK_INSECURE: "true"
  TIDEMARK_DATA_DIR: /data
  TIDEMARK_VOTERS: 1@tidemark-1:9092,2@tidemark-2:9092,3@tidemark-3:9092
  TIDEMARK_LOG_FORMAT: json

x-node: &node # The first service builds the image; it is never pulled from a registry.
  image: tidemark:local
  pull_policy: never
  init: true
  restart: unless-stopped
  # Allows time to transfer leadership before exiting.
  stop_grace_period: 40s
  read_only: true
  healthcheck:
    test: ["CMD", "node", "-e", "fetch('http://127.0.0.1:9092/readyz').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]
    interval: 2s
    timeout: 3s
    retries: 15
    start_period: 5s

services:
  tidemark-1:
    <<: *node
    build: .
    pull_policy: build
    hostname: tidemark-1
    environment:
      <<: *settings
      TIDEMARK_NODE_ID: "1"
      TIDEMARK_ADVERTISE: tidemark-1:9092,localhost:19092
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["tidemark-1:/data"]

  tidemark-2:
    <<: *node
    hostname: tidemark-2
    environment:
      <<: *settings
      TIDEMARK_NODE_ID: "2"
      TIDEMARK_ADVERTISE: tidemark-2:9092,localhost:19093
    ports: ["127.0.0.1:19093:19092"]
    volumes: ["tidemark-2:/data"]

  tidemark-3:
    <<: *node
    hostname: tidemark-3
    environment:
      <<: *settings
      TIDEMARK_NODE_ID: "3"
      TIDEMARK_ADVERTISE: tidemark-3:9092,localhost:19094
    ports: ["127.0.0.1:19094:19092"]
    volumes: ["tidemark-3:/data"]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - prometheus:/prometheus
      - ./deploy/monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      # Anyone who can reach the port can view the dashboards. Login is disabled, so the default admin password cannot be used.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/cluster.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/monitoring/grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./deploy/monitoring/grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./deploy/monitoring/grafana/dashboards:/etc/grafana/dashboards:ro

volumes:
  prometheus: {}
  tidemark-1: {}
  tidemark-2: {}
  tidemark-3: {}
