# The image of the command. Build it in the repository's top directory:
#
#     docker build -t pactum:0.7.0 -f coordinator/deploy/container/Dockerfile .
#
# The image has no shell. The program runs as an unprivileged user and writes no files if the log is in PostgreSQL.
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release --locked -p pactum-cli --features kafka-tls,otlp && cp target/release/pactum /pactum && \
    python3 coordinator/deploy/notices.py >/LICENSE-THIRD-PARTY

FROM gcr.io/distroless/cc-debian12
COPY --from=build /pactum /usr/bin/pactum
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/pactum/
COPY --from=build /LICENSE-THIRD-PARTY /usr/share/doc/pactum/
USER 65532:65532
EXPOSE 7600 7601
# For a gateway or a relay, set PACTUM_SERVER to the URL of its --monitor-listen.
HEALTHCHECK --interval=10s --start-period=30s CMD ["/usr/bin/pactum", "check", "--ready"]
ENTRYPOINT ["/usr/bin/pactum"]
CMD ["serve"]
