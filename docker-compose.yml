# A network of three validators, with one container for each process. docs/guides/compose.md is its guide.
#
#   docker compose up --wait                          starts the network; returns once it confirms votes
#   docker compose --profile observer up              also runs a node that follows the chain and signs nothing
#   docker compose --profile mirror up                also copies the chain into SQL tables: docs/guides/sql.md
#   docker compose --profile publish up               also writes blocks' hashes into a public chain: docs/guides/publishing.md
#   docker compose --profile observability up         also runs Prometheus (port 9090) and Grafana (port 3000)
#   PSEPHOS_EVM=1 docker compose up                   a new network also runs Solidity contracts: docs/guides/contracts.md
#   docker compose run --rm tools status              also `trace`, `partition`, `heal` and `sim`
#   docker compose down                               stops all services and keeps the chain; `down -v` deletes it
#
# Each process's folder is a separate volume, so that each container sees only its own key. Ports are published on this
# machine only. This is a development network (funded accounts, elections created on demand). docs/guides/production.md
# describes how to create a production network. This file needs Compose 2.24.4 or later.

x-hardened: &hardened
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777,noexec,nosuid,nodev"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "5"}

x-service: &service
  <<: *hardened
  image: psephos
  pull_policy: never  # `init` builds it
  # Each process waits for the others by itself. So starting one service revives none that you have killed.
  depends_on:
    init: {condition: service_completed_successfully}
  # `environment` wins over this file. So each value there is a default of the form ${NAME:-value}.
  env_file: [{path: "${PSEPHOS_ENV_FILE:-.env}", required: false}]
  environment: &not-the-mirror  # these two may hold the password of the mirror's database
    PSEPHOS_MIRROR_URL: ""
    PGPASSWORD: ""
  # After each start, which empties /tmp, a service must get ready for votes. From then on, it need only answer.
  # Before Docker 25, the first check comes after a whole interval: a longer one would delay `up --wait`.
  healthcheck:
    test: [CMD, bash, /app/healthcheck.sh, /tmp/ready]
    interval: 9s
    timeout: 30s
  # A process exits when its disk fails. A restart is safe, because the process rereads and syncs its data at startup.
  restart: unless-stopped
  stop_grace_period: 30s

x-validator: &validator
  <<: *service
  mem_limit: 1g
  pids_limit: 128
  # Sign for the funded accounts, as on loopback: Docker publishes the port only on the host's 127.0.0.1.
  environment:
    <<: *not-the-mirror
    PSEPHOS_NODE_RPC__DEV_ACCOUNTS_ANYWHERE: "${PSEPHOS_NODE_RPC__DEV_ACCOUNTS_ANYWHERE:-true}"

# Healthy means that the process runs. The alerts PsephosMirrorBehind and PsephosPublicationOld say if it falls behind.
x-connector: &connector
  <<: *service
  pids_limit: 64
  healthcheck:
    test: [CMD, bash, /app/healthcheck.sh, "9700"]
    interval: 9s

services:
  init:
    <<: *hardened
    image: psephos
    build: &build
      context: .
      args: {BASE_IMAGE: "${PSEPHOS_BASE_IMAGE:-python:3.13-slim}"}
    pull_policy: build  # always this folder's code, and never somebody else's image of that name
    restart: "no"
    mem_limit: 256m
    pids_limit: 32
    network_mode: none
    healthcheck: {disable: true}
    command: [init, --validators, "3", --gateways, "1", --data-dir, /network, --dev, --containers, --observer, --gateway-port, "8003", --if-missing]
    environment:
      PSEPHOS_EVM: "${PSEPHOS_EVM:-0}"
      PSEPHOS_PUBLISHED_GATEWAY: "${PSEPHOS_GATEWAY_PORT:-8000}"
      PSEPHOS_PUBLISHED_RPC: "${PSEPHOS_RPC_PORT_1:-8001} ${PSEPHOS_RPC_PORT_2:-8002} ${PSEPHOS_RPC_PORT_3:-8003}"
    volumes:
      - network:/network
      - bootnode:/network/bootnode
      - validator-1:/network/validator-1
      - validator-2:/network/validator-2
      - validator-3:/network/validator-3
      - observer:/network/observer
      - gateway:/network/gateway
      - gateway-secrets:/network/gateway-secrets
      - mirror:/network/mirror
      - publisher:/network/publisher
      - cuts:/network/run  # makes this mount point in a volume of release 1.0.0; `tools` could not

  # Runs one command, for hosts without Python. It sees the network's public files and its cuts, but no key.
  tools:
    <<: *hardened
    image: psephos
    build: *build  # only if there is no image yet
    pull_policy: never
    profiles: [tools]
    restart: "no"
    mem_limit: 2g
    pids_limit: 256
    healthcheck: {disable: true}
    dns_opt: ["timeout:1", "attempts:1"]  # offline, the name of a stopped service would take 10 s to fail
    working_dir: /tools  # where `data` is a link to /network
    environment:
      PSEPHOS_COMMAND: docker compose run --rm tools  # for the line that plays a run of `sim` again
    # Docker makes a missing ./reports as root. So this starts as root, gives that folder to the owner of the checkout,
    # and runs `sim` as that user, and the other commands as the image's. Neither keeps a capability.
    user: "0:0"
    cap_add: [CHOWN, SETUID, SETGID]
    init: false  # as root without CAP_KILL, it could not pass Ctrl-C on
    entrypoint:
      - sh
      - -ec
      - |
        user=10001:10001 owner=$$(stat -c %u:%g /checkout)
        chown "$$owner" /reports 2> /dev/null || true  # some shared file systems have no owners
        case $${1:-} in
            sim)
                user=$$owner
                cd /reports
                echo "Paths are relative to the folder reports/, beside docker-compose.yml." >&2 ;;
            up | down | start | kill | pause | resume | logs | chaos)
                echo "psephos: the service 'tools' cannot act on containers: see docs/guides/compose.md#breaking-it" >&2
                exit 1 ;;
        esac
        exec setpriv --reuid "$${user%:*}" --regid "$${user#*:}" --clear-groups psephos "$$@"
      - tools
    command: [--help]
    volumes:
      - network:/network:ro
      - cuts:/network/run
      - ./reports:/reports
      - ./deploy/compose:/checkout:ro  # only to learn its owner

  bootnode:
    <<: *service
    command: [bootnode, --config, /network/bootnode/bootnode.toml]
    mem_limit: 256m
    pids_limit: 64
    volumes: ["bootnode:/network/bootnode", "cuts:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_BOOTNODE_PORT:-30300}:30300"]

  validator-1:
    <<: *validator
    command: [node, --config, /network/validator-1/node.toml]
    volumes: ["validator-1:/network/validator-1", "cuts:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_1:-8001}:8001"]

  validator-2:
    <<: *validator
    command: [node, --config, /network/validator-2/node.toml]
    volumes: ["validator-2:/network/validator-2", "cuts:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_2:-8002}:8002"]

  validator-3:
    <<: *validator
    command: [node, --config, /network/validator-3/node.toml]
    volumes: ["validator-3:/network/validator-3", "cuts:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_3:-8003}:8003"]

  observer:
    <<: *validator
    profiles: [observer]
    command: [node, --config, /network/observer/node.toml]
    volumes: ["observer:/network/observer", "cuts:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_OBSERVER_PORT:-8004}:8004"]

  publisher:
    <<: *connector
    profiles: [publish]
    command: [publish, --config, /network/publisher/publish.toml, --data-dir, /network]
    mem_limit: 256m
    environment:
      <<: *not-the-mirror
      PSEPHOS_PUBLISH_METRICS: "${PSEPHOS_PUBLISH_METRICS:-0.0.0.0:9700}"
    volumes:
      - network:/network:ro
      - publisher:/network/publisher
      # Write this file first: docs/guides/publishing.md. In the long form, Docker makes no folder in place of a missing file.
      - {type: bind, source: ./publish.toml, target: /network/publisher/publish.toml, read_only: true}

  mirror:
    <<: *connector
    profiles: [mirror]
    command: [mirror, "${PSEPHOS_MIRROR_URL:-sqlite:////network/mirror/votes.db}", --data-dir, /network, --metrics, "0.0.0.0:9700"]
    mem_limit: 1g
    environment: {}
    volumes: ["network:/network:ro", "mirror:/network/mirror"]

  gateway:
    <<: *service
    command: [gateway, --config, /network/gateway/gateway.toml]
    mem_limit: 1g
    pids_limit: 128
    # The journal's volume is writable. The key and the master secret are in a separate, read-only volume.
    volumes: ["gateway:/network/gateway", "gateway-secrets:/network/gateway-secrets:ro", "cuts:/network/run"]
    environment:
      <<: *not-the-mirror
      PSEPHOS_GATEWAY_API_KEYS:  # also from the shell, as a CI job's secret
      # Listen on all of the container's interfaces without API keys. Docker publishes the port only on 127.0.0.1.
      PSEPHOS_GATEWAY_ALLOW_ANONYMOUS: "${PSEPHOS_GATEWAY_ALLOW_ANONYMOUS:-true}"
      PSEPHOS_GATEWAY_ELECTIONS__DEMOS: "${PSEPHOS_GATEWAY_ELECTIONS__DEMOS:-true}"
      PSEPHOS_GATEWAY_STARTED_BY: "${PSEPHOS_GATEWAY_STARTED_BY:-compose}"
      PSEPHOS_GATEWAY_PAGES__LOCAL_URL: "${PSEPHOS_GATEWAY_PAGES__LOCAL_URL:-http://127.0.0.1:${PSEPHOS_GATEWAY_PORT:-8000}}"
      PSEPHOS_GATEWAY_PAGES__RPC_URL: "${PSEPHOS_GATEWAY_PAGES__RPC_URL:-http://127.0.0.1:${PSEPHOS_RPC_PORT_1:-8001}}"
      PSEPHOS_GATEWAY_PAGES__KILL_COMMAND: "${PSEPHOS_GATEWAY_PAGES__KILL_COMMAND:-COMPOSE_PROJECT_NAME=${COMPOSE_PROJECT_NAME} docker compose kill validator-2}"
    # Other containers reach the gateway at http://blockchain-service:8003. From the host, use port 8000.
    ports: ["127.0.0.1:${PSEPHOS_GATEWAY_PORT:-8000}:8003"]
    networks:
      default:
        aliases: [blockchain-service]

  # Prometheus and Grafana run only with --profile observability. Their settings are in deploy/observability.
  prometheus:
    <<: *hardened
    build: {context: deploy, dockerfile: observability/Dockerfile, target: prometheus}
    pull_policy: build
    profiles: [observability]
    restart: unless-stopped
    user: "65534:65534"
    mem_limit: 512m
    pids_limit: 64
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=15d
      - --storage.tsdb.retention.size=2GB
    volumes:
      - prometheus:/prometheus
    ports: ["127.0.0.1:${PSEPHOS_PROMETHEUS_PORT:-9090}:9090"]
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:9090/-/healthy"]
      interval: 10s

  grafana:
    <<: *hardened
    build: {context: deploy, dockerfile: observability/Dockerfile, target: grafana}
    pull_policy: build
    profiles: [observability]
    restart: unless-stopped
    user: "472:0"
    mem_limit: 512m
    pids_limit: 128
    # Anyone who reaches Grafana's port can view the dashboards. Logins are disabled, so there is no default password.
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/psephos.json
    volumes:
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:${PSEPHOS_GRAFANA_PORT:-3000}:3000"]
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:3000/api/health"]
      interval: 10s

volumes:
  network:
  # The cuts and delays of `psephos partition` and `psephos chaos`. They are in memory, and end with `down`.
  # nr_blocks is the size in pages. Podman 4.3 would take `size` for a disk quota, and refuse it.
  cuts:
    driver_opts: {type: tmpfs, device: tmpfs, o: "nr_blocks=256,uid=10001,gid=10001,mode=700,noexec,nosuid,nodev"}
  bootnode:
  validator-1:
  validator-2:
  validator-3:
  observer:
  gateway:
  gateway-secrets:
  mirror:
  publisher:
  prometheus:
  grafana:
