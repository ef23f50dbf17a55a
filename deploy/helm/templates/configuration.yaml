apiVersion: v1
kind: ConfigMap
metadata: {name: psephos}
data:
  genesis.json: {{ required "genesis is missing: --set-file genesis=network/genesis.json" .Values.genesis | toJson }}
  {{- if or .Values.validators.count (include "has observers" .) }}
  node.toml: {{ required "nodeConfig is missing: --set-file nodeConfig=network/validator-1/node.toml" .Values.nodeConfig | toJson }}
  {{- end }}
  {{- if .Values.bootnode.enabled }}
  bootnode.toml: {{ required "bootnodeConfig is missing: --set-file bootnodeConfig=network/bootnode/bootnode.toml" .Values.bootnodeConfig | toJson }}
  {{- end }}
  {{- if .Values.gateway.count }}
  gateway.toml: {{ required "gatewayConfig is missing: --set-file gatewayConfig=network/gateway-1/gateway.toml" .Values.gatewayConfig | toJson }}
  {{- end }}
