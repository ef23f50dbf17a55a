{{- define "gateway folder" -}}
resources: {{ .resources | toJson }}
env:
  - {name: PSEPHOS_GATEWAY_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- include "env" (list .env (dict "PSEPHOS_GATEWAY_METRICS__BIND" "0.0.0.0:9700" "PSEPHOS_GATEWAY_STARTED_BY" "kubernetes")) | trim | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /network/gateway}
  - {name: tmp, mountPath: /tmp}
  - {name: configuration, mountPath: /network/gateway/gateway.toml, subPath: gateway.toml}
  - {name: configuration, mountPath: /network/gateway/genesis.json, subPath: genesis.json}
  - {name: keys, mountPath: /network/gateway/gateway.key, subPathExpr: $(PSEPHOS_GATEWAY_NAME).key, readOnly: true}
  - {name: keys, mountPath: /network/gateway/master.secret, subPath: master.secret, readOnly: true}
  - {name: callback-secret, mountPath: /network/gateway-secrets, readOnly: true}
{{- end }}

{{- with .Values.gateway }}
{{- if .count }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: gateway, labels: {{ include "labels" "gateway" }}}
spec:
  serviceName: gateways
  replicas: {{ .count }}
  ordinals: {start: {{ .first }}}
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ include "labels" "gateway" }}}
  template:
    metadata:
      labels: {{ include "labels" "gateway" }}
      annotations: {{- include "annotations" (print $.Values.gatewayConfig $.Values.genesis) | nindent 8 }}
    spec:
      {{- include "pod" $ | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ include "labels" "gateway" }}}
      {{- if or .repair .rewind }}
      initContainers:
      {{- end }}
      {{- if .repair }}
        - name: repair
          args: [journal, repair, /network/gateway]
          {{- include "image" $ | nindent 10 }}
          {{- include "gateway folder" . | nindent 10 }}
      {{- end }}
      {{- if .rewind }}
        - name: rewind
          # It fails, and is started again, until a quorum of validators answers.
          args: [rewind, /network/gateway, "--yes"]
          {{- include "image" $ | nindent 10 }}
          {{- include "gateway folder" . | nindent 10 }}
      {{- end }}
      containers:
        - name: gateway
          # Without a callback.secret in the keys' Secret, the gateway goes on with the one on its volume.
          command:
            - sh
            - -c
            - |
              shared=/network/gateway-secrets/callback.secret
              if [ -f "$shared" ]; then export PSEPHOS_GATEWAY_CALLBACKS__SECRET="${PSEPHOS_GATEWAY_CALLBACKS__SECRET:-$shared}"; fi
              exec psephos "$@"
            - sh
          args: [gateway, --config, /network/gateway/gateway.toml]
          {{- include "container" $ | nindent 10 }}
          ports: [{name: http, containerPort: 8000}, {name: metrics, containerPort: 9700}]
          {{- include "gateway folder" . | nindent 10 }}
      volumes:
        {{- include "volumes" $ | nindent 8 }}
        - {name: keys, secret: {secretName: {{ .keys }}, defaultMode: 0400}}
        - name: callback-secret
          secret: {secretName: {{ .keys }}, defaultMode: 0400, optional: true, items: [{key: callback.secret, path: callback.secret}]}
  volumeClaimTemplates: {{- include "claim" .storage | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: gateway}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ include "labels" "gateway" }}}}
---
apiVersion: v1
kind: Service
metadata: {name: gateways}
spec: {clusterIP: None, selector: {{ include "labels" "gateway" }}, ports: [{name: http, port: 8000}]}
---
apiVersion: v1
kind: Service
metadata: {name: gateway}
spec: {selector: {{ include "labels" "gateway" }}, ports: [{name: http, port: 8000}]}
{{- end }}
{{- end }}
