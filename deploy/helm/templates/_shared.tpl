{{- /* Labels of one component: `node` (the validators), `observer`, `gateway` or `bootnode`. */ -}}
{{- define "labels" -}}
{app.kubernetes.io/part-of: psephos, app.kubernetes.io/component: {{ . }}}
{{- end }}

{{- /* Pod annotations. The checksum triggers a rolling restart when the configuration or genesis changes. */ -}}
{{- define "annotations" -}}
configuration: {{ . | sha256sum }}
prometheus.io/scrape: "true"
prometheus.io/port: "9700"
{{- end }}

{{- define "pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: 30
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{- define "container" -}}
{{ include "image" . }}
startupProbe: {httpGet: {path: /health, port: http}, periodSeconds: 2, timeoutSeconds: 4, failureThreshold: 150}
livenessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 2, timeoutSeconds: 4}
{{- end }}

{{- /* Merges two maps of environment variables. The first (from values.yaml) overrides the second (defaults). */ -}}
{{- define "env" -}}
{{- range $name, $value := merge (dict) (first .) (last .) }}
- {name: {{ $name }}, value: {{ $value | quote }}}
{{- end }}
{{- end }}

{{- define "volumes" -}}
- {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
- {name: configuration, configMap: {name: psephos}}
{{- end }}

{{- /* The mounts of a node whose folder is `validator` or `observer`. */ -}}
{{- define "node mounts" -}}
volumeMounts:
  - {name: data, mountPath: "/network/{{ . }}"}
  - {name: tmp, mountPath: /tmp}
  - {name: configuration, mountPath: /network/{{ . }}/node.toml, subPath: node.toml}
  - {name: configuration, mountPath: /network/{{ . }}/genesis.json, subPath: genesis.json}
  - {name: keys, mountPath: /network/{{ . }}/node.key, subPathExpr: $(PSEPHOS_NODE_NAME).key, readOnly: true}
{{- end }}

{{- /* Not empty if observers run. After `--reuse-values` of an earlier release, `observers` is missing. */ -}}
{{- define "has observers" -}}
{{- if or (.Values.observers).count ((.Values.observers).autoscaling).enabled }}true{{ end }}
{{- end }}

{{- define "claim" -}}
- metadata: {name: data}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ .size }}}}
    {{- with .class }}
    storageClassName: {{ . }}
    {{- end }}
{{- end }}
