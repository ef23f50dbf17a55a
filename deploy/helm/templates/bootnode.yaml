{{- if .Values.bootnode.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: bootnode, labels: {{ include "labels" "bootnode" }}}
spec:
  selector: {matchLabels: {{ include "labels" "bootnode" }}}
  template:
    metadata:
      labels: {{ include "labels" "bootnode" }}
      annotations: {{- include "annotations" (print .Values.bootnodeConfig .Values.genesis) | nindent 8 }}
    spec:
      {{- include "pod" . | nindent 6 }}
      containers:
        - name: bootnode
          args: [bootnode, --config, /network/bootnode/bootnode.toml]
          {{- include "container" . | nindent 10 }}
          resources: {{ .Values.bootnode.resources | toJson }}
          env: [{name: PSEPHOS_BOOTNODE_METRICS__BIND, value: "0.0.0.0:9700"}]
          ports: [{name: http, containerPort: 30300}, {name: metrics, containerPort: 9700}]
          volumeMounts:
            - {name: data, mountPath: /network/bootnode}
            - {name: tmp, mountPath: /tmp}
            - {name: configuration, mountPath: /network/bootnode/bootnode.toml, subPath: bootnode.toml}
            - {name: configuration, mountPath: /network/bootnode/genesis.json, subPath: genesis.json}
      volumes:
        # The bootnode needs no persistent volume: if it loses the peer records, the validators send them again.
        - {name: data, emptyDir: {sizeLimit: 64Mi}}
        {{- include "volumes" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata: {name: bootnode}
spec: {selector: {{ include "labels" "bootnode" }}, ports: [{name: http, port: 30300}]}
{{- end }}
