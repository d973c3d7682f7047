# A three-node cluster that tolerates the loss of any one node. Each node is both broker and controller.
#
#   docker compose up --build --wait
#
# Clients on this machine:          localhost:19092,localhost:19093,localhost:19094
# Clients in the compose network:   tidemark-1:9092,tidemark-2:9092,tidemark-3:9092
#
# Both work unchanged, including with Kafka clients: each node has one listener per network and advertises the matching addresses.
# There is no authentication. docker-compose.secure.yml adds TLS, authentication and ACLs.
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

volumes:
  tidemark-1: {}
  tidemark-2: {}
  tidemark-3: {}
