# Adds an S3 server, SeaweedFS, to the three nodes of docker-compose.yml, and archives every topic to its bucket.
#
#   docker compose -f docker-compose.yml -f docker-compose.archive.yml up --build --wait
#   tidemark archive status --bootstrap localhost:19092
#
# It can be combined with docker-compose.secure.yml. The set-up is for trying out the archive: the credentials below are public, and a
# bucket on the same machine as the nodes does not survive the loss of that machine.
x-credentials: &credentials
  AWS_ACCESS_KEY_ID: tidemark
  AWS_SECRET_ACCESS_KEY: tidemark-example-secret

x-node: &node
  environment:
    <<: *credentials
    AWS_EC2_METADATA_DISABLED: "true"
    TIDEMARK_ARCHIVE_URL: s3://tidemark/compose
    TIDEMARK_ARCHIVE_ENDPOINT: http://seaweedfs:8333
    TIDEMARK_ARCHIVE_REGION: us-east-1
    # Shorter than the default, so that new records appear in the archive quickly.
    TIDEMARK_ARCHIVE_EVERY: 10s
  depends_on:
    seaweedfs:
      condition: service_healthy

services:
  tidemark-1: *node
  tidemark-2: *node
  tidemark-3: *node

  seaweedfs:
    image: chrislusf/seaweedfs:4.09
    init: true
    restart: unless-stopped
    # Replaces the image's start script, which adds flags that preallocate disk space.
    entrypoint: ["weed"]
    command:
      - -logtostderr
      - server
      - -dir=/data
      # Only the S3 service authenticates its clients, so the other services listen on the container's loopback address.
      - -ip=127.0.0.1
      - -ip.bind=127.0.0.1
      - -master.telemetry=false
      - -master.telemetry.url=
      - -master.peers=none
      - -master.volumeSizeLimitMB=1024
      - -volume.max=0
      - -filer
      - -s3
      - -s3.ip.bind=0.0.0.0
      - -s3.port=8333
      - -s3.port.iceberg=0
    environment:
      <<: *credentials
      WEED_MASTER_VOLUME_GROWTH_COPY_1: "1"
    healthcheck:
      # Creates the bucket unless it exists, and succeeds once it can store objects.
      test:
        - CMD-SHELL
        - >-
          { wget -qO /dev/null http://127.0.0.1:8888/buckets/tidemark/ ||
          wget -qO /dev/null --header 'Content-Type:' --post-data '' http://127.0.0.1:8888/buckets/tidemark/; } &&
          wget -qO /dev/null 'http://127.0.0.1:9333/dir/assign?collection=tidemark' &&
          wget -qO /dev/null http://127.0.0.1:8333/healthz
      interval: 5s
      timeout: 10s
      retries: 15
      start_period: 10s
    ports: ["127.0.0.1:8333:8333"]
    volumes: ["seaweedfs:/data"]

volumes:
  seaweedfs: {}
