{{- if include "has observers" . }}
{{- with .Values.observers }}
{{- $most := ternary .autoscaling.maxReplicas .count .autoscaling.enabled | int }}
{{- if gt $most (len .addresses) }}
{{- fail (printf "observers.addresses has %d addresses, expected one for each of up to %d observers" (len .addresses) $most) }}
{{- end }}
{{- $pod := "$(PSEPHOS_NODE_NAME).observers" }}
{{- $hosts := .hosts }}
{{- range $service := list $pod "rpc" }}
{{- $inside := print $service ".$(NAMESPACE)" }}
{{- $hosts = concat $hosts (list $service $inside (print $inside ".svc.cluster.local")) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: observer, labels: {{ include "labels" "observer" }}}
spec:
  serviceName: observers
  {{- if not .autoscaling.enabled }}{{/* or each `helm upgrade` would undo the autoscaler's work */}}
  replicas: {{ .count }}
  {{- end }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  # A pod that comes back then fetches only the blocks that it has missed.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector: {matchLabels: {{ include "labels" "observer" }}}
  template:
    metadata:
      labels: {{ include "labels" "observer" }}
      annotations: {{- include "annotations" (print $.Values.nodeConfig $.Values.genesis) | nindent 8 }}
    spec:
      {{- include "pod" $ | nindent 6 }}
      containers:
        - name: observer
          args: [node, --config, /network/observer/node.toml]
          {{- include "container" $ | nindent 10 }}
          resources: {{ .resources | toJson }}
          env:
            - {name: PSEPHOS_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            {{- $own := dict "PSEPHOS_NODE_SIGN" "false" "PSEPHOS_NODE_METRICS__BIND" "0.0.0.0:9700" }}
            {{- $_ := set $own "PSEPHOS_NODE_P2P__ADVERTISE" (print $pod ".$(NAMESPACE):30303") }}
            {{- $_ := set $own "PSEPHOS_NODE_RPC__HOSTS" ($hosts | toJson) }}
            {{- /* The default shares protect consensus. Here, they would hide the readers' load from the autoscaler. */}}
            {{- $_ := set $own "PSEPHOS_NODE_RPC__LIMITS__READING_SHARE" "0.5" }}
            {{- $_ := set $own "PSEPHOS_NODE_RPC__LIMITS__STRANGERS_SHARE" "0.5" }}
            {{- include "env" (list .env $own) | trim | nindent 12 }}
          ports: [{name: p2p, containerPort: 30303}, {name: http, containerPort: 8001}, {name: metrics, containerPort: 9700}]
          {{- include "node mounts" "observer" | nindent 10 }}
      volumes:
        {{- include "volumes" $ | nindent 8 }}
        - {name: keys, secret: {secretName: {{ .keys }}, defaultMode: 0400}}
  volumeClaimTemplates: {{- include "claim" .storage | nindent 4 }}
---
# Gives each pod the host name that it tells its peers, also while it catches up.
apiVersion: v1
kind: Service
metadata: {name: observers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "labels" "observer" }}
  ports: [{name: p2p, port: 30303}]
---
# A filter exists only in the node that made it, so each client must stay with one pod.
apiVersion: v1
kind: Service
metadata: {name: rpc}
spec:
  sessionAffinity: ClientIP
  selector: {{ include "labels" "observer" }}
  ports: [{name: http, port: 8001}]
{{- with .autoscaling }}
{{- if .enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: observer}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: observer}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ .targetCPUUtilizationPercentage }}}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
