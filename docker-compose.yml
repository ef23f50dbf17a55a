# A network of three validators, with one container for each process. The service `init` prints the URLs.
#
#   docker compose up --wait                          starts the network; returns once every service is healthy
#   docker compose --profile observer up              also runs a node that follows the chain and signs nothing
#   docker compose --profile mirror up                also copies the chain into SQL tables: docs/SQL.md
#   docker compose --profile publish up               also writes blocks' hashes into a public chain: docs/PUBLISH.md
#   docker compose --profile observability up         also runs Prometheus (port 9090) and Grafana (port 3000)
#   PSEPHOS_EVM=1 docker compose up                   a new network also runs Solidity contracts: docs/CONTRACTS.md
#   psephos status --compose                          also `chaos`, `trace`, `partition` and `heal`
#   docker compose down                               stops all services and keeps the chain; `down -v` deletes it
#
# Each process's folder is a separate volume, so that each container sees only its own key. Ports are published on this
# machine only. This is a development network (funded accounts, elections created on demand). docs/OPERATIONS.md
# describes how to create a production network.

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
  # A process exits when its disk fails. A restart is safe, because the process rereads and syncs its data at startup.
  restart: unless-stopped
  stop_grace_period: 30s

x-validator: &validator
  <<: *service
  mem_limit: 1g
  pids_limit: 128
  # Sign for the funded accounts, as on loopback: Docker publishes the port only on the host's 127.0.0.1.
  environment:
    PSEPHOS_NODE_RPC__DEV_ACCOUNTS_ANYWHERE: "true"

# Healthy means that the process runs. The alerts PsephosMirrorBehind and PsephosPublicationOld say if it falls behind.
x-connector: &connector
  <<: *service
  pids_limit: 64
  healthcheck:
    test: [CMD, python, -P, -m, psephos.healthcheck, "9700"]

services:
  init:
    <<: *hardened
    image: psephos
    build: .
    pull_policy: build  # always this folder's code, and never a stranger's image of that name
    restart: "no"
    mem_limit: 256m
    pids_limit: 32
    network_mode: none
    healthcheck: {disable: true}
    command: [init, --validators, "3", --data-dir, /network, --dev, --containers, --observer, --gateway-port, "8003", --if-missing]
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

  bootnode:
    <<: *service
    command: [bootnode, --config, /network/bootnode/bootnode.toml]
    mem_limit: 256m
    pids_limit: 64
    volumes: ["bootnode:/network/bootnode", "run:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_BOOTNODE_PORT:-30300}:30300"]

  validator-1:
    <<: *validator
    command: [node, --config, /network/validator-1/node.toml]
    volumes: ["validator-1:/network/validator-1", "run:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_1:-8001}:8001"]

  validator-2:
    <<: *validator
    command: [node, --config, /network/validator-2/node.toml]
    volumes: ["validator-2:/network/validator-2", "run:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_2:-8002}:8002"]

  validator-3:
    <<: *validator
    command: [node, --config, /network/validator-3/node.toml]
    volumes: ["validator-3:/network/validator-3", "run:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_3:-8003}:8003"]

  observer:
    <<: *validator
    profiles: [observer]
    command: [node, --config, /network/observer/node.toml]
    volumes: ["observer:/network/observer", "run:/network/run"]
    ports: ["127.0.0.1:${PSEPHOS_OBSERVER_PORT:-8004}:8004"]

  publisher:
    <<: *connector
    profiles: [publish]
    command: [publish, --config, /network/publisher/publish.toml, --data-dir, /network]
    mem_limit: 256m
    environment:
      PSEPHOS_PUBLISH_METRICS: "0.0.0.0:9700"
    volumes:
      - network:/network:ro
      - publisher:/network/publisher
      # Write this file first: docs/PUBLISH.md. In the long form, Docker makes no folder in place of a missing file.
      - {type: bind, source: ./publish.toml, target: /network/publisher/publish.toml, read_only: true}

  mirror:
    <<: *connector
    profiles: [mirror]
    command: [mirror, "${PSEPHOS_MIRROR_URL:-sqlite:////network/mirror/votes.db}", --data-dir, /network, --metrics, "0.0.0.0:9700"]
    mem_limit: 1g
    volumes: ["network:/network:ro", "mirror:/network/mirror"]

  gateway:
    <<: *service
    command: [gateway, --config, /network/gateway/gateway.toml]
    mem_limit: 1g
    pids_limit: 128
    # The journal's volume is writable. The key and the master secret are in a separate, read-only volume.
    volumes: ["gateway:/network/gateway", "gateway-secrets:/network/gateway-secrets:ro"]
    # Let the gateway listen on all of the container's interfaces without API keys. Docker publishes the gateway's port
    # only on the host's 127.0.0.1.
    environment:
      PSEPHOS_GATEWAY_ALLOW_ANONYMOUS: "true"
      PSEPHOS_GATEWAY_ELECTIONS__DEMOS: "true"
      PSEPHOS_GATEWAY_STARTED_BY: compose
    # Other containers reach the gateway at http://blockchain-service:8003. From the host, use port 8000.
    ports: ["127.0.0.1:${PSEPHOS_GATEWAY_PORT:-8000}:8003"]
    networks:
      default:
        aliases: [blockchain-service]

  # Prometheus and Grafana run only with --profile observability. Their settings are in deploy/observability.
  prometheus:
    <<: *hardened
    image: prom/prometheus:v3.5.0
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
      - ./deploy/observability/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/observability/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:${PSEPHOS_PROMETHEUS_PORT:-9090}:9090"]
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:9090/-/healthy"]
      interval: 10s

  grafana:
    <<: *hardened
    image: grafana/grafana:12.1.0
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
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/psephos.json
    volumes:
      - ./deploy/observability/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/observability/grafana/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:${PSEPHOS_GRAFANA_PORT:-3000}:3000"]
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:3000/api/health"]
      interval: 10s

volumes:
  network:
  # The cuts and delays of `psephos partition` and `psephos chaos`. They are in memory, and end with `down`.
  run:
    driver_opts: {type: tmpfs, device: tmpfs, o: "size=1m,uid=10001,gid=10001,mode=700,noexec,nosuid,nodev"}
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
