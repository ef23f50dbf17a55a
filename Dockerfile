# All services use this image; docker-compose.yml chooses the command of each container.

# It builds on x86-64 and arm64. Python 3.11 works only on x86-64 (docs/adr/0002-plyvel-platforms.md).
# To pin the base image: docker build --build-arg BASE_IMAGE=python:3.13-slim@sha256:… .
ARG BASE_IMAGE=python:3.13-slim

FROM ${BASE_IMAGE} AS build
# Install the packages before copying the code, so that Docker reuses this layer until the lock file changes.
COPY requirements.lock requirements-installer.lock scripts/install_lock.py /tmp/
# Compile all code now, since a container cannot write to its root file system.
RUN PIP_NO_CACHE_DIR=1 PIP_ROOT_USER_ACTION=ignore UV_NO_CACHE=1 \
        python /tmp/install_lock.py /tmp/requirements.lock --only-binary=:all: --prefix=/packages \
    && python -m compileall -q -j 0 /packages
COPY merkle /app/merkle
COPY chain /app/chain
COPY serving /app/serving
COPY light /app/light
COPY bootnode /app/bootnode
COPY node /app/node
COPY gateway /app/gateway
COPY portal /app/portal
COPY connectors /app/connectors
COPY cluster /app/cluster
COPY laboratory /app/laboratory
COPY psephos /app/psephos
COPY LICENSE pyproject.toml deploy/compose/healthcheck.sh /app/
# COPY keeps the modes of the checkout, which may let only the owner read.
RUN python -m compileall -q /app \
    && chmod -R u=rwX,go=rX /app \
    && printf '#!/bin/sh\nexec python -P -m psephos "$@"\n' > /packages/bin/psephos \
    && chmod 755 /packages/bin/psephos

FROM ${BASE_IMAGE}
LABEL org.opencontainers.image.title="psephos" \
      org.opencontainers.image.description="A proof-of-authority validator network with a gateway for ballots and Merkle anchors" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="2.5.4" \
      org.opencontainers.image.documentation="docs/index.md"
# Remove the package installers. Create all mount points, since a new volume inherits its mount point's owner.
RUN python -m pip uninstall --yes --quiet --root-user-action=ignore pip setuptools wheel \
    && groupadd --system --gid 10001 psephos \
    && useradd --system --uid 10001 --gid psephos --home-dir /network --no-create-home --shell /usr/sbin/nologin psephos \
    && for name in bootnode validator-1 validator-2 validator-3 validator-4 observer \
           gateway gateway-secrets gateway-2 gateway-2-secrets mirror publisher run; do \
           install -d -m 700 -o psephos -g psephos "/network/$name"; \
       done \
    && chown psephos:psephos /network \
    && mkdir /tools && ln -s /network /tools/data
COPY --from=build /packages /usr/local
COPY --from=build /app /app
# The base image has no bytecode for the standard library. This writes it for the modules that we import.
RUN PYTHONPATH=/app python -c 'import portal.mount, psephos.cli; psephos.cli.build_parser()'

ENV PYTHONPATH=/app PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 10001:10001
WORKDIR /network
# The health check reads the service's address from the only configuration file under /network. Compose has a cheaper one.
HEALTHCHECK --interval=5s --timeout=15s --start-period=60s --retries=6 CMD ["python", "-P", "-m", "psephos.healthcheck"]
ENTRYPOINT ["psephos"]
CMD ["--help"]
