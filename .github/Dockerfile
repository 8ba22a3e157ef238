# The system that .ci/run and .ci/full expect: root on Debian 12, with Go, Node.js and micromamba.
FROM node:26-bookworm
COPY --from=golang:1.27 /usr/local/go /usr/local/go
COPY --from=mambaorg/micromamba:2.3.3 /bin/micromamba /usr/local/bin/micromamba
ENV PATH=/usr/local/go/bin:$PATH GOTOOLCHAIN=local LANG=C.UTF-8
# The checkout belongs to the runner's user.
RUN git config --system --add safe.directory '*'
# The tests' data and Docker's layers need a real file system, not an overlay.
VOLUME /tmp /var/lib/docker
WORKDIR /src
