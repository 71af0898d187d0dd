# The Vedette image: the binary, its libraries and the CA roots. See docs/containers.md.
#
#   podman build -t vedette:0.5.0 .                                    compiles the source
#   podman build -t vedette:0.5.0 --build-arg BINARY_FROM=prebuilt .   takes target/release/vedette

ARG BUILD_IMAGE=rust:1.100-bookworm
# A Debian or Ubuntu image. It supplies the C library, which must not be older than the binary's.
ARG BASE_IMAGE=debian:bookworm-slim
ARG BINARY_FROM=source

FROM ${BUILD_IMAGE} AS source
WORKDIR /src
COPY Cargo.toml Cargo.lock build.rs ./
COPY benches benches
COPY src src
COPY systemd systemd
RUN cargo build --release --locked --bin vedette && cp target/release/vedette /vedette

FROM scratch AS prebuilt
# Also takes vedette.copyright, if it exists. An image for others needs those notices of the linked crates.
COPY target/release/vedette* /

FROM ${BINARY_FROM} AS binary

FROM ${BASE_IMAGE} AS files
RUN if ! command -v strip >/dev/null || [ ! -s /etc/ssl/certs/ca-certificates.crt ]; then \
        apt-get update && apt-get install -y --no-install-recommends binutils ca-certificates; \
    fi
COPY --from=binary /vedette* /
COPY LICENSE-APACHE LICENSE-MIT NOTICE /image/usr/share/doc/vedette/
# The version check stops the build if the base image's C library is too old. The package records in status.d let
# vulnerability scanners identify the copied libraries.
RUN set -eu; \
    /vedette --version; \
    mkdir -p /image/usr/bin /image/etc /image/var/lib/dpkg/status.d /volume/data; \
    strip -o /image/usr/bin/vedette /vedette; \
    chmod 755 /image/usr/bin/vedette; \
    [ ! -e /vedette.copyright ] || cp /vedette.copyright /image/usr/share/doc/vedette/copyright; \
    cp --parents --dereference $(ldd /vedette | grep -o '/[^ ]*') \
        /etc/ssl/certs/ca-certificates.crt /etc/os-release /usr/share/common-licenses/* /image; \
    for package in libc6 libgcc-s1 ca-certificates; do \
        dpkg-query --status "$package" > "/image/var/lib/dpkg/status.d/$package"; \
        copyright=/usr/share/doc/$package/copyright; \
        [ ! -e "$copyright" ] || cp --parents --dereference "$copyright" /image; \
    done; \
    echo 'hosts: files dns' > /image/etc/nsswitch.conf; \
    echo 'vedette:x:65532:65532::/data:/nonexistent' > /image/etc/passwd; \
    echo 'vedette:x:65532:' > /image/etc/group

FROM scratch
LABEL org.opencontainers.image.title="Vedette" \
      org.opencontainers.image.description="High availability for Redis-protocol data" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=files /image/ /
# A new named volume takes the owner of the directory that it covers.
COPY --from=files --chown=65532:65532 /volume/ /
# No other directory is writable.
ENV PATH=/usr/bin TMPDIR=/data
# Numeric, because Kubernetes cannot check runAsNonRoot against a name.
USER 65532:65532
WORKDIR /data
EXPOSE 6379 26379 26380
ENTRYPOINT ["/usr/bin/vedette"]
CMD ["--help"]
