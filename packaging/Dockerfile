# A node in a container: a static program beside Busybox, whose `wget` asks for the node's health.
# From the project's root:
#
#   docker build --file packaging/Dockerfile --tag nodesync \
#       --build-arg NODESYNC_COMMIT="$(git rev-parse --short=12 HEAD)" .

FROM rust:1.95-slim-bookworm AS build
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
