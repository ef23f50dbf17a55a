# Four validators, which tolerate one Byzantine fault, and two gateways. It extends docker-compose.yml: see
# docs/guides/compose.md.
#
#   export COMPOSE_FILE=docker-compose.yml:deploy/compose/four.yml
#   docker compose up --wait
#
# A network keeps the size with which it was made. The ports are those of `psephos init --observer` for this size.

# As in docker-compose.yml, whose anchors another file cannot use.
x-service: &service
  image: psephos
  pull_policy: never
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777,noexec,nosuid,nodev"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "5"}
  depends_on:
    init: {condition: service_completed_successfully}
  env_file: [{path: "${PSEPHOS_ENV_FILE:-.env}", required: false}]
  healthcheck:
    test: [CMD, bash, /app/healthcheck.sh, /tmp/ready]
    interval: 9s
    timeout: 30s
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 1g
  pids_limit: 128

x-not-the-mirror: &not-the-mirror
  PSEPHOS_MIRROR_URL: ""
  PGPASSWORD: ""

services:
  init:
    command: [init, --validators, "4", --gateways, "2", --data-dir, /network, --dev, --containers, --observer, --gateway-port, "8003", --if-missing]
    environment:
      PSEPHOS_PUBLISHED_GATEWAY: "${PSEPHOS_GATEWAY_PORT:-8000} ${PSEPHOS_GATEWAY_PORT_2:-8006}"
      PSEPHOS_PUBLISHED_RPC: "${PSEPHOS_RPC_PORT_1:-8001} ${PSEPHOS_RPC_PORT_2:-8002} ${PSEPHOS_RPC_PORT_3:-8003} ${PSEPHOS_RPC_PORT_4:-8004}"
    volumes:
      - validator-4:/network/validator-4
      - gateway-2:/network/gateway-2
      - gateway-2-secrets:/network/gateway-2-secrets

  validator-4:
    <<: *service
    command: [node, --config, /network/validator-4/node.toml]
    volumes: ["validator-4:/network/validator-4", "cuts:/network/run"]
    environment:
      <<: *not-the-mirror
      PSEPHOS_NODE_RPC__DEV_ACCOUNTS_ANYWHERE: "${PSEPHOS_NODE_RPC__DEV_ACCOUNTS_ANYWHERE:-true}"
    ports: ["127.0.0.1:${PSEPHOS_RPC_PORT_4:-8004}:8004"]

  observer:
    ports: !override ["127.0.0.1:${PSEPHOS_OBSERVER_PORT:-8005}:8005"]

  gateway-2:
    <<: *service
    command: [gateway, --config, /network/gateway-2/gateway.toml]
    volumes: ["gateway-2:/network/gateway-2", "gateway-2-secrets:/network/gateway-2-secrets:ro", "cuts:/network/run"]
    environment:
      <<: *not-the-mirror
      PSEPHOS_GATEWAY_API_KEYS:
      PSEPHOS_GATEWAY_ALLOW_ANONYMOUS: "${PSEPHOS_GATEWAY_ALLOW_ANONYMOUS:-true}"
      PSEPHOS_GATEWAY_ELECTIONS__DEMOS: "${PSEPHOS_GATEWAY_ELECTIONS__DEMOS:-true}"
      PSEPHOS_GATEWAY_STARTED_BY: "${PSEPHOS_GATEWAY_STARTED_BY:-compose}"
      PSEPHOS_GATEWAY_PAGES__LOCAL_URL: "${PSEPHOS_GATEWAY_PAGES__LOCAL_URL:-http://127.0.0.1:${PSEPHOS_GATEWAY_PORT_2:-8006}}"
      PSEPHOS_GATEWAY_PAGES__RPC_URL: "${PSEPHOS_GATEWAY_PAGES__RPC_URL:-http://127.0.0.1:${PSEPHOS_RPC_PORT_1:-8001}}"
      PSEPHOS_GATEWAY_PAGES__KILL_COMMAND: "${PSEPHOS_GATEWAY_PAGES__KILL_COMMAND:-COMPOSE_PROJECT_NAME=${COMPOSE_PROJECT_NAME} docker compose kill validator-2}"
    ports: ["127.0.0.1:${PSEPHOS_GATEWAY_PORT_2:-8006}:8006"]

volumes:
  validator-4:
  gateway-2:
  gateway-2-secrets:
