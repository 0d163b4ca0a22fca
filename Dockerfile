# The image holds insid, insic and what they need, and no shell. docs/install.md says how to run it.
#
#   docker build -t insidb .
#
# Without a registry, from programs that are built already:
#
#   deploy/container/rootfs.sh target/release target/rootfs
#   buildah build --format docker --build-context rootfs=target/rootfs -t insidb .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p insidb-server -p insidb-cli && deploy/container/rootfs.sh target/release /rootfs

FROM scratch AS rootfs
COPY --from=build /rootfs /

FROM scratch
COPY --from=rootfs /system /
COPY --from=rootfs --chown=10001:10001 /state /var/lib
ENV PATH=/usr/bin INSIDB_ATTENTION_EXIT_CODE=3 INSIDB_URL=http://127.0.0.1:8080 INSIDB_ADMIN_URL=http://127.0.0.1:8081
USER 10001:10001
VOLUME /var/lib/insidb
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["insid", "health", "--config", "/etc/insidb/insid.toml"]
ENTRYPOINT ["insid"]
CMD ["run", "--config", "/etc/insidb/insid.toml"]
