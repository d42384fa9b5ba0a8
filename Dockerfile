# docker build --build-arg WARPLINE_COMMIT=$(git rev-parse --short=7 HEAD) --tag warpline .

FROM docker.io/library/rust:1.100-bookworm AS build
ARG FEATURES=full
# The build context has no git repository.
ARG WARPLINE_COMMIT=unknown
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package warpline --features "$FEATURES" \
    && strip target/release/warpline

FROM docker.io/library/debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 warpline \
    && useradd --uid 10001 --gid warpline --home-dir /data --create-home warpline
COPY --from=build /src/target/release/warpline /usr/local/bin/
# Messages of the program name pages of the manual.
COPY docs /usr/share/doc/warpline/docs
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/warpline/
USER 10001:10001
ENV XDG_DATA_HOME=/data
WORKDIR /data
VOLUME /data
ENTRYPOINT ["warpline"]
CMD ["--help"]
