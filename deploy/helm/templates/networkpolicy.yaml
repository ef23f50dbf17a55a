{{- if (.Values.networkPolicy).enabled }}
{{- /* Each component's port for anybody: peers prove their keys, backends their API keys, and records are signed. */}}
{{- $ports := dict "node" 30303 "gateway" 8000 "bootnode" 30300 }}
{{- if include "has observers" . }}
{{- $_ := set $ports "observer" 30303 }}
{{- end }}
{{- range $component, $port := $ports }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: psephos-{{ $component }}}
spec:
  podSelector: {matchLabels: {{ include "labels" $component }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: {{ $port }}}]
    - ports: [{port: 9700}]
      from: [{namespaceSelector: {}}]
    {{- if eq $component "node" "observer" }}
    - ports: [{port: 8001}]
      from:
        - podSelector: {}
        - {namespaceSelector: {}, podSelector: {matchLabels: {{ include "labels" "gateway" }}}}
        {{- range $.Values.networkPolicy.rpcFrom }}
        - {{ toJson . }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}
