# The processes that Prometheus watches in Docker Compose (`--profile observability`). Each serves GET /metrics on port
# 9700 of its container. Outside of containers, the file metrics.url in a process's folder has the address.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: psephos-node
    static_configs:
      - targets: ["validator-1:9700", "validator-2:9700", "validator-3:9700"]
    # These are optional. With DNS discovery, an absent one does not count as down.
    dns_sd_configs:
      - {names: [validator-4], type: A, port: 9700}
  - job_name: psephos-observer
    dns_sd_configs:
      - {names: [observer], type: A, port: 9700}
  - job_name: psephos-gateway
    static_configs:
      - targets: ["gateway:9700"]
    dns_sd_configs:
      - {names: [gateway-2], type: A, port: 9700}
  - job_name: psephos-beside
    dns_sd_configs:
      - {names: [publisher, mirror], type: A, port: 9700}
  - job_name: psephos-bootnode
    static_configs:
      - targets: ["bootnode:9700"]
