# Builds a small image with Node.js, the project's npm tarball and the dependencies pinned in its lock file.
#
#   docker build -t tidemark .
#   docker run -e TIDEMARK_INSECURE=true -p 127.0.0.1:9092:9092 -v tidemark:/data tidemark
#
# The node listens on all container interfaces, so it refuses to start without either TIDEMARK_INSECURE or TLS with authentication. Publish
# the port only on a trusted network, or see docs/operations/authentication.md.
#
# To use more than two cores, set TIDEMARK_CORES=all and TIDEMARK_ADVERTISE, and publish one port per node: see docs/operations/cores.md.

# The package is platform-independent, so it is built on the native platform even when the image targets another.
FROM --platform=$BUILDPLATFORM node:26-bookworm-slim AS pack
WORKDIR /src
COPY . .
# Builds and packs dist/. Build dependencies stay in this stage.
RUN mkdir /packed /app && npm pack --pack-destination /packed && tar -xzf /packed/*.tgz -C /app --strip-components=1 && cp package-lock.json /app/

FROM node:26-bookworm-slim
COPY --from=pack /app/ /app/
# Installs the exact versions in the lock file. None of these packages needs an install script.
RUN cd /app && npm ci --omit=dev --ignore-scripts && npm cache clean --force \
  && chmod +x dist/cli/tidemark.mjs && ln -s /app/dist/cli/tidemark.mjs /usr/local/bin/tidemark \
  && mkdir /data && chown node:node /data
USER node
VOLUME /data
ENV TIDEMARK_DATA_DIR=/data TIDEMARK_LISTEN=0.0.0.0:9092
EXPOSE 9092
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=5 \
  CMD ["node", "-e", "fetch('http://127.0.0.1:9092/readyz').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]
# The node, or the supervisor of several, handles SIGTERM itself and shuts down gracefully.
ENTRYPOINT ["tidemark"]
CMD ["serve"]
