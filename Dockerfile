# A minimal image: the static esdb-rollout binary, the CA certificates for calls to AWS, and an empty /tmp.
#
# Dependencies are built in a separate layer, which is rebuilt only when a manifest or Cargo.lock changes.
FROM rust:1.100.1-alpine AS manifests
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY crates crates
# Replace each crate's sources with an empty library.
RUN find crates -type f ! -name Cargo.toml -exec rm {} + && \
    for crate in . crates/*; do mkdir -p "$crate/src" && : > "$crate/src/lib.rs"; done && \
    echo 'fn main() {}' > src/main.rs

FROM rust:1.100.1-alpine AS build
# rust:alpine links musl statically, and ring's C code needs the musl headers. Alpine keeps no old package versions to pin.
# hadolint ignore=DL3018
RUN apk add --no-cache build-base ca-certificates-bundle
WORKDIR /src
COPY --from=manifests /src ./
# The release workflow selects `dist`, which is faster to run and slower to build.
ARG PROFILE=release
RUN cargo build --locked --profile "$PROFILE" --package esdb-rollout
COPY projections projections
COPY crates crates
COPY src src
COPY build.rs ./
# For `--version`, because the context has no .git.
ARG ESDB_ROLLOUT_COMMIT
# Cargo detects changes by modification time, and COPY preserves the checkout's older times.
RUN find src crates -name '*.rs' -exec touch {} + && \
    cargo build --locked --profile "$PROFILE" --package esdb-rollout && \
    mkdir -p image/tmp && chmod 1777 image/tmp

FROM scratch
ARG PROFILE=release
COPY --from=build /src/image/ /
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /src/target/$PROFILE/esdb-rollout /usr/local/bin/esdb-rollout
ENV PATH=/usr/local/bin
# A numeric user lets an orchestrator verify that it is not root. A worker needs no home directory.
USER 65532:65532
ENTRYPOINT ["esdb-rollout"]
CMD ["--help"]
