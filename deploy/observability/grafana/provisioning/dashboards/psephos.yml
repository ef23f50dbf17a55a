apiVersion: 1
providers:
  - name: psephos
    type: file
    disableDeletion: true
    allowUiUpdates: false
    options:
      path: /etc/grafana/dashboards
