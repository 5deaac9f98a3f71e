# A node in a container: a static program beside Busybox, whose `wget` asks for the node's health.
# From the project's root:
#
#   docker build --file packaging/Dockerfile --tag nodesync \
#       --build-arg NODESYNC_COMMIT="$(git rev-parse --short=12 HEAD)" .

FROM rust:1.100-slim-bookworm AS build
# For Luau, the interpreter of scripts.
RUN apt-get update && apt-get install --yes --no-install-recommends g++
WORKDIR /source
COPY . .
# For `nodesync --version`: the repository stays outside.
ARG NODESYNC_COMMIT
ARG SOURCE_DATE_EPOCH
ENV RUSTFLAGS="-C target-feature=+crt-static"
RUN cargo build --release --locked --target "$(rustc --print host-tuple)" \
    && mkdir /data \
    && mv target/*/release/nodesync /nodesync

# `--target redis`: replaces the image of Redis or Valkey in a compose file. Commands and health
# checks there expect Bash and the real redis-cli. With `cap_drop: ALL` the node stays root, and
# may write to /data only through its group.
FROM debian:bookworm-slim AS redis
RUN groupadd --system --gid 999 redis \
    && useradd --system --gid redis --uid 999 redis \
    && apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates redis-tools \
    && rm -r /var/lib/apt/lists/* \
    && ln -s nodesync /usr/local/bin/redis-server \
    && ln -s nodesync /usr/local/bin/valkey-server \
    && ln -s /usr/bin/redis-cli /usr/local/bin/redis-cli \
    && ln -s /usr/bin/redis-cli /usr/local/bin/valkey-cli \
    && install -d -o redis -g root -m 775 /data
COPY --from=build /nodesync /usr/local/bin/nodesync
COPY packaging/docker-entrypoint.sh /usr/local/bin/
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENV NODESYNC_REDIS_IMAGE=yes NODESYNC_NODE=6379
# Like Redis's image, it has no health check of its own: the command may choose another port.
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

FROM busybox:1.37
COPY --from=build /nodesync /usr/bin/nodesync
# For S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
VOLUME /data
EXPOSE 5000
ENV NODESYNC_BIND=0.0.0.0 NODESYNC_DIR=/data/node NODESYNC_PORT=5000
# A node without a majority is alive, and a new container would not help it.
HEALTHCHECK --interval=10s --timeout=3s --start-period=60s \
    CMD ["sh", "-c", "wget -q -O /dev/null http://127.0.0.1:$NODESYNC_PORT/livez"]
ENTRYPOINT ["nodesync"]
