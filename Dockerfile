# The image of a Kai node: one static binary, its licenses and CA certificates. It has no shell and does not run as root.
#
#   docker build -t kai .
#   docker run -p 127.0.0.1:11211:11211 -v kai:/data --read-only --cap-drop ALL kai
#
# Without a network, vendor the modules first (go mod vendor) and set GO_IMAGE to a local Go image.

ARG GO_IMAGE=golang:1.27
# The stage that supplies the binary: build, or prebuilt for make push, which compiles on the host.
ARG BINARIES=build

# Go cross-compiles, so no stage needs emulation. The classic builder does not set BUILDPLATFORM.
FROM --platform=${BUILDPLATFORM:-linux} ${GO_IMAGE} AS base
LABEL kai.stage=build
RUN mkdir -p /out/data

FROM base AS prebuilt
COPY . /

FROM base AS build
ARG TARGETOS
ARG TARGETARCH
ARG VERSION=dev
WORKDIR /src
COPY . .
# The same flags as in the Makefile, so that both produce the same binary.
RUN CGO_ENABLED=0 GOOS=${TARGETOS} GOARCH=${TARGETARCH} \
    go build -trimpath -buildvcs=false -tags disable_grpc_modules \
    -ldflags "-s -w -buildid= -X main.version=${VERSION}" \
    -o /binaries/${TARGETOS}_${TARGETARCH}/kai ./node/cmd/kai
RUN CGO_ENABLED=0 go run -trimpath ./node/internal/tools/packaging -licenses-for /binaries/${TARGETOS}_${TARGETARCH}/kai

FROM ${BINARIES} AS binaries

FROM scratch
ARG TARGETOS
ARG TARGETARCH
ARG VERSION=dev
LABEL org.opencontainers.image.title="kai" \
      org.opencontainers.image.description="Distributed, persistent key-value store that speaks the memcache protocol" \
      org.opencontainers.image.licenses="Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND MIT AND MPL-2.0" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=base /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=binaries /binaries/${TARGETOS}_${TARGETARCH}/kai /kai
COPY --from=binaries /binaries/${TARGETOS}_${TARGETARCH}/LICENSE \
     /binaries/${TARGETOS}_${TARGETARCH}/THIRD_PARTY_NOTICES /usr/share/doc/kai/
# A new volume inherits the owner of this directory.
COPY --from=base --chown=65532:65532 /out/data /data

# Without a cluster secret, the node keeps the peer and gossip ports on loopback. Without a token, the admin port serves
# only probes and metrics to other containers.
ENV KAI_LISTEN=:11211 KAI_PEER_LISTEN=:11212 KAI_GOSSIP_LISTEN=:11213 KAI_ADMIN_LISTEN=:11214 KAI_DATA_DIR=/data
USER 65532:65532
VOLUME /data
EXPOSE 11211/tcp 11212/tcp 11213/tcp 11213/udp 11214/tcp
STOPSIGNAL SIGTERM
# A new node is not ready while it receives replicas, which can take hours. The first success ends the start period.
HEALTHCHECK --interval=5s --timeout=3s --start-period=48h --retries=3 CMD ["/kai", "healthcheck"]
ENTRYPOINT ["/kai"]
