# Adds TLS, authentication and ACLs to the three nodes of docker-compose.yml. Requests are denied unless an ACL allows them.
#
#   tidemark cert create --out certs --host tidemark-1 tidemark-2 tidemark-3 localhost 127.0.0.1
#   docker compose -f docker-compose.yml -f docker-compose.secure.yml up --build --wait
#   tidemark topic list --bootstrap localhost:19092 --tls-ca certs/ca.pem --tls-cert certs/admin.pem --tls-key certs/admin.key
#
# The container's user (uid 1000) must be able to read certs/node.key and certs/cluster.secret.
#
# The files are mounted individually, so that certs/ca.key and certs/admin.key stay on the host. A container does not see a mounted file
# being replaced: after renewing the certificates, restart the nodes one at a time.
#
# The monitoring profile needs a token for Prometheus in certs/prometheus.token first; see docs/operations/monitoring.md.
x-settings: &settings
  TIDEMARK_INSECURE: "false"
  TIDEMARK_TLS_CA: /certs/ca.pem
  TIDEMARK_TLS_CERT: /certs/node.pem
  TIDEMARK_TLS_KEY: /certs/node.key
  # A client that presents certs/admin.pem is authenticated as the superuser admin.
  TIDEMARK_TLS_CLIENT_AUTH: want
  TIDEMARK_AUTH_MODE: required
  TIDEMARK_AUTH_CLUSTER_SECRET_FILE: /certs/cluster.secret
  # For the health check.
  NODE_EXTRA_CA_CERTS: /certs/ca.pem

x-node: &node
  environment: *settings
  volumes:
    - ./certs/ca.pem:/certs/ca.pem:ro
    - ./certs/node.pem:/certs/node.pem:ro
    - ./certs/node.key:/certs/node.key:ro
    - ./certs/cluster.secret:/certs/cluster.secret:ro
  healthcheck:
    test: ["CMD", "node", "-e", "fetch('https://127.0.0.1:9092/readyz').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]

services:
  tidemark-1: *node
  tidemark-2: *node
  tidemark-3: *node

  prometheus:
    volumes:
      - ./deploy/monitoring/prometheus.secure.yml:/etc/prometheus/prometheus.yml:ro
      - ./certs/ca.pem:/certs/ca.pem:ro
      # Unlike the short syntax, this fails if the file is missing, instead of creating a directory in its place.
      - type: bind
        source: ./certs/prometheus.token
        target: /certs/prometheus.token
        read_only: true
        bind:
          create_host_path: false
