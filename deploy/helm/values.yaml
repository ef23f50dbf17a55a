# docs/guides/kubernetes.md explains how to install a network with these values.
# To run only some of the network's validators, set `validators.first` and `validators.count`.

image: {repository: psephos, tag: "", pullPolicy: IfNotPresent}  # an empty tag means the chart's appVersion

# Files that `psephos genesis` wrote. Set each with --set-file.
genesis: ""             # network/genesis.json
nodeConfig: ""          # network/validator-1/node.toml; each pod overrides the name and the address
bootnodeConfig: ""      # network/bootnode/bootnode.toml
gatewayConfig: ""       # network/gateway-1/gateway.toml, with each backend's entry from `psephos api-key`

validators:
  first: 1              # the first pod's number; pod names (validator-1, …) must match the host names in genesis
  count: 3              # 0: no validators in this installation
  keys: validator-keys  # a Secret with validator-1.key, validator-2.key …; each pod sees only its own key
  domain: ""            # the domain of the host names in genesis, such as example.org for validator-2.example.org
  hosts: []             # additional host names that JSON-RPC accepts; unknown names get 403
  env: {}               # more settings, such as PSEPHOS_NODE_LOG__FORMAT: json
  resumeGuards: false   # only after several volumes were lost: see docs/guides/kubernetes-recovery.md
  resumeAbove: -1       # unless -1: resumed guards go on above this height without absent validators
  spread: DoNotSchedule # one validator per host; use ScheduleAnyway if you have fewer hosts than validators
  storage: {size: 10Gi, class: ""}
  resources: {requests: {cpu: 250m, memory: 256Mi}, limits: {memory: 1Gi}}

# Nodes that follow the chain, sign nothing, and answer JSON-RPC behind the Service `rpc`. They use nodeConfig, too.
observers:
  count: 0              # ignored with autoscaling
  keys: observer-keys   # a Secret with observer-1.key, observer-2.key …, up to the most pods that may ever run
  addresses: []         # the addresses of those keys, in quotes. The validators admit them; a change restarts the validators
  autoscaling: {enabled: false, minReplicas: 1, maxReplicas: 3, targetCPUUtilizationPercentage: 70}  # of requests.cpu
  hosts: []             # additional host names that JSON-RPC accepts
  env: {}
  storage: {size: 10Gi, class: ""}
  resources: {requests: {cpu: 250m, memory: 256Mi}, limits: {memory: 1Gi}}

bootnode:
  enabled: true
  resources: {requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 256Mi}}

gateway:
  first: 1
  count: 2              # with two gateways, a restart causes no downtime
  keys: gateway-keys    # a Secret with gateway-1.key, gateway-2.key …, their master.secret and, optionally, callback.secret
  rewind: false         # only after blocks were lost: see docs/guides/kubernetes-recovery.md
  repair: false         # only if a journal is damaged: runs `psephos journal repair` before each start
  env: {}
  storage: {size: 10Gi, class: ""}
  resources: {requests: {cpu: 250m, memory: 256Mi}, limits: {memory: 1Gi}}

# Set `operator: true` if the cluster runs the Prometheus operator. The chart then creates a PodMonitor, the alerts,
# and a dashboard for Grafana's sidecar. Otherwise, Prometheus can use the pods' prometheus.io/ annotations.
monitoring: {operator: false}

# JSON-RPC asks for no key, so only this namespace and the gateways of other namespaces may connect to it.
# `rpcFrom` admits more, in the form of a NetworkPolicy's `from`: [{ipBlock: {cidr: 192.0.2.0/24}}].
networkPolicy: {enabled: true, rpcFrom: []}
