# Prometheus and Grafana with our settings, for Compose. The context is deploy/.
# The files are copied, since these users could not read mounted files of a checkout that was made under umask 077.
# The alerts and the dashboard are in the chart's folder, since Helm reads nothing outside it.
ARG PROMETHEUS_IMAGE=prom/prometheus:v3.5.0
ARG GRAFANA_IMAGE=grafana/grafana:12.1.0

FROM ${PROMETHEUS_IMAGE} AS prometheus
COPY --chown=65534:65534 observability/prometheus.yml helm/alerts.yml /etc/prometheus/

FROM ${GRAFANA_IMAGE} AS grafana
COPY --chown=472:0 observability/grafana/provisioning /etc/grafana/provisioning
COPY --chown=472:0 helm/dashboard.json /etc/grafana/dashboards/psephos.json
