# The image `chronik`, with the same files as that of `make packages`.
#
#   docker build --build-arg CHRONIK_COMMIT="$(git rev-parse --short=7 HEAD)" --tag chronik:local .
#
# With `--target iceberg --tag chronik-iceberg:local`, it builds the image `chronik-iceberg` instead. Without
# BuildKit, Docker compiles that program for either image.

FROM rust:1.100.1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# The images contain the C library of this stage.
ENV CHRONIK_SYSTEM_GLIBC=1
# dist or release; see scripts/build.sh.
ARG CHRONIK_PROFILE=dist
ARG CHRONIK_COMMIT
RUN scripts/packages.sh rootfs && mkdir -p /writable/data

FROM build AS build-iceberg
ARG CHRONIK_PROFILE=dist
ARG CHRONIK_COMMIT
RUN scripts/packages.sh iceberg_rootfs

FROM scratch AS iceberg
ARG CHRONIK_COMMIT
LABEL org.opencontainers.image.revision=$CHRONIK_COMMIT
COPY --from=build /source/target/packages/rootfs/ /
COPY --from=build --chown=65532:65532 /writable/ /
COPY --from=build-iceberg /source/target/packages/iceberg-rootfs/ /
USER 65532:65532
WORKDIR /data
EXPOSE 9647
HEALTHCHECK --interval=2s --timeout=10s --start-period=10m --retries=5 CMD ["/usr/local/bin/chronik", "health-check"]
ENTRYPOINT ["/usr/local/bin/chronik-iceberg"]
CMD ["--config", "/etc/chronik/iceberg.toml"]

# The last stage is the default one.
FROM scratch
ARG CHRONIK_COMMIT
LABEL org.opencontainers.image.revision=$CHRONIK_COMMIT
COPY --from=build /source/target/packages/rootfs/ /
# A new volume gets its owner from /data.
COPY --from=build --chown=65532:65532 /writable/ /
USER 65532:65532
WORKDIR /data
EXPOSE 9092 8090
HEALTHCHECK --interval=2s --timeout=10s --start-period=10m --retries=5 CMD ["/usr/local/bin/chronik", "health-check"]
ENTRYPOINT ["/usr/local/bin/chronik"]
CMD ["dev", "--listen", "0.0.0.0", "--controllers", "1", "--brokers", "1"]
