# The image contains the nomad binary, its shared libraries, the public authorities for HTTPS webhooks, and an
# empty data directory. It has no shell.
#
#   deploy/build-image.sh                                        with docker or podman
#   docker build -f deploy/Dockerfile -t nomad .                 the same by hand

# BUILD_IMAGE needs Rust 1.100, a C compiler, make and ca-certificates. RUN_IMAGE is scratch, or of the same distribution.
ARG BUILD_IMAGE=docker.io/library/rust:1.100-bookworm
ARG RUN_IMAGE=scratch

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
# The cache mounts preserve downloaded crates and build artifacts, so rebuilds are incremental.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/src/target,sharing=locked \
    cargo build --locked --release --package nomad && deploy/bundle.sh target/release/nomad /bundle

FROM ${RUN_IMAGE}
COPY --from=build /bundle/etc/ /etc/
COPY --from=build /bundle/lib/ /lib/
COPY --from=build /bundle/lib64/ /lib64/
COPY --from=build /bundle/usr/ /usr/
COPY --from=build --chown=65532:65532 /bundle/data/ /var/lib/nomad/

# The node starts only with SECURITY_NETWORKKEY or SECURITY_MODE=open.
# These override a configuration file. NOMAD_URL is for the client commands: docker exec CONTAINER nomad status
ENV NODE_LISTEN=0.0.0.0 \
    NODE_DATADIR=/var/lib/nomad \
    NODE_PORTS_REST=8080 \
    NODE_PORTS_PEER=6731 \
    NODE_PORTS_STORAGE=6735 \
    NODE_PORTS_OVERLAY=4001 \
    NOMAD_URL=http://127.0.0.1:8080
EXPOSE 8080 6731 6735 4001
VOLUME /var/lib/nomad
USER 65532:65532
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/nomad", "status", "--check", "--timeout", "4s"]
ENTRYPOINT ["/usr/bin/nomad"]
CMD ["start"]

ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title=nomad \
      org.opencontainers.image.description="A geo-spatial peer-to-peer object store" \
      org.opencontainers.image.licenses=Apache-2.0 \
      org.opencontainers.image.version=${VERSION} \
      org.opencontainers.image.revision=${REVISION}
