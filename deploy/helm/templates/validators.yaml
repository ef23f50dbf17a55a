{{- with .Values.validators }}
{{- if .count }}
{{- $name := "$(PSEPHOS_NODE_NAME)" }}
{{- $host := print $name "." .domain | trimSuffix "." }}
{{- $hosts := prepend .hosts $host }}
{{- range $service := list $name "validators" }}
{{- $inside := print $service ".$(NAMESPACE)" }}
{{- $hosts = concat $hosts (list $service $inside (print $inside ".svc.cluster.local")) | uniq }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: validator, labels: {{ include "labels" "node" }}}
spec:
  serviceName: validators
  replicas: {{ .count }}
  ordinals: {start: {{ .first }}}
  # All pods must start at once, because a validator becomes ready only when a quorum of validators is running.
  # Updates still replace the pods one by one.
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ include "labels" "node" }}}
  template:
    metadata:
      labels: {{ include "labels" "node" }}
      annotations: {{- include "annotations" (print $.Values.nodeConfig $.Values.genesis) | nindent 8 }}
    spec:
      {{- include "pod" $ | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: {{ .spread }}
          labelSelector: {matchLabels: {{ include "labels" "node" }}}
      {{- if .resumeGuards }}
      initContainers:
        - name: resume-guard
          # The command refuses a guard that is not lost. That validator must start, too.
          {{- $above := dig "resumeAbove" -1 . | int64 }}
          command: [sh, -c, "psephos guard resume /network/validator --yes{{ if ge $above 0 }} --above {{ $above }}{{ end }} || true"]
          {{- include "image" $ | nindent 10 }}
          resources: {{ .resources | toJson }}
          env: [{name: PSEPHOS_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          {{- include "node mounts" "validator" | nindent 10 }}
      {{- end }}
      containers:
        - name: validator
          args: [node, --config, /network/validator/node.toml]
          {{- include "container" $ | nindent 10 }}
          resources: {{ .resources | toJson }}
          env:
            - {name: PSEPHOS_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            {{- $own := dict "PSEPHOS_NODE_P2P__ADVERTISE" (print $host ":30303") "PSEPHOS_NODE_RPC__HOSTS" ($hosts | toJson) }}
            {{- with ($.Values.observers).addresses }}
            {{- if or (regexMatch `(?m)^\s*observers\s*=` $.Values.nodeConfig) ($.Values.validators.env).PSEPHOS_NODE_P2P__OBSERVERS }}
            {{- fail "nodeConfig or validators.env lists observers, too: move those addresses to the end of observers.addresses" }}
            {{- end }}
            {{- $_ := set $own "PSEPHOS_NODE_P2P__OBSERVERS" (toJson .) }}
            {{- end }}
            {{- include "env" (list .env (set $own "PSEPHOS_NODE_METRICS__BIND" "0.0.0.0:9700")) | trim | nindent 12 }}
          ports: [{name: p2p, containerPort: 30303}, {name: http, containerPort: 8001}, {name: metrics, containerPort: 9700}]
          # The sign guard is stored only on the `data` volume. If that volume is lost, the validator asks its peers
          # for their heads, to find a safe height at which to resume signing.
          {{- include "node mounts" "validator" | nindent 10 }}
      volumes:
        {{- include "volumes" $ | nindent 8 }}
        - {name: keys, secret: {secretName: {{ .keys }}, defaultMode: 0400}}
  volumeClaimTemplates: {{- include "claim" .storage | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: validator}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ include "labels" "node" }}}}
---
apiVersion: v1
kind: Service
metadata: {name: validators}
spec: {clusterIP: None, selector: {{ include "labels" "node" }}, ports: [{name: http, port: 8001}]}
{{- range $number := untilStep (int .first) (int (add .first .count)) 1 }}
---
# Validators must connect to each other before they become ready. So this Service routes a validator's host name
# to its pod even while the pod is not ready.
apiVersion: v1
kind: Service
metadata: {name: validator-{{ $number }}}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: validator-{{ $number }}}
  ports: [{name: p2p, port: 30303}, {name: http, port: 8001}]
{{- end }}
{{- end }}
{{- end }}
