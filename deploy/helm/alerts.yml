# docs/reference/alerts.md explains each alert, and says what to do.
groups:
  - name: psephos
    rules:
      - alert: PsephosProcessDown
        expr: up{job=~"psephos-.*", job!="psephos-probe"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosprocessdown
          summary: "{{ $labels.instance }} does not answer"
      - alert: PsephosAllDown
        # On Kubernetes, a pod that is gone is no target any more. So this looks at the targets of the last hour.
        expr: count by (job) (last_over_time(up{job=~"psephos-(node|gateway)"}[1h])) unless on (job) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosalldown
          summary: "no process of {{ $labels.job }} answers"
      - alert: PsephosProcessRestarts
        # An upgrade restarts a process once, and the rotation of an API key twice.
        expr: changes(process_start_time_seconds{job=~"psephos-.*"}[30m]) > 4
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosprocessrestarts
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in half an hour"
      - alert: PsephosSiteDown
        expr: probe_success{job="psephos-probe"} == 0
        for: 1m # a gateway that drains before a restart answers 503 too
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephossitedown
          summary: "{{ $labels.instance }}/ready fails{{ with $labels.hostname }} under the name {{ . }}{{ end }}"
      - alert: PsephosNobodyCanVote
        # A probe tries only one DNS record. So the route `dns` counts only if no failed host explains its failure.
        expr: >-
          max by (route) (probe_success{job="psephos-probe", route!="dns"}) == 0
          or (max by (route) (probe_success{job="psephos-probe", route="dns"}) == 0
          unless on () probe_success{job="psephos-probe", route="shared"} == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosnobodycanvote
          summary: "no gateway can be reached from outside (route: {{ $labels.route }})"
      - alert: PsephosProbesMissing
        expr: min(up{job="psephos-probe"}) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosprobesmissing
          summary: "the blackbox exporter does not answer, so the public URLs are not watched"
      - alert: PsephosCertificateExpires
        expr: probe_ssl_earliest_cert_expiry{job="psephos-probe"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephoscertificateexpires
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: PsephosBackupOld
        expr: up{job="psephos-backup"} unless on (job, instance) time() - psephos_backup_success_timestamp_seconds < 36 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosbackupold
          summary: "no backup is known to have succeeded in the last 36 hours"
      - alert: PsephosChainStands
        expr: min(psephos_block_overdue_seconds) > 30
        for: 15s
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephoschainstands
          summary: "a block has been due for {{ $value | humanizeDuration }}"
      - alert: PsephosBelowQuorum
        expr: psephos_validators_within_reach < psephos_quorum
        for: 15s
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosbelowquorum
          summary: "{{ $labels.instance }} reaches {{ $value }} validators, fewer than a quorum"
      - alert: PsephosValidatorSilent
        expr: min by (validator) (psephos_validator_silent_seconds) > 60
        for: 30s
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosvalidatorsilent
          summary: "no node has heard from {{ $labels.validator }} for {{ $value | humanizeDuration }}"
      - alert: PsephosNodeBehind
        expr: psephos_behind_blocks > 20
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosnodebehind
          summary: "{{ $labels.instance }} lacks {{ $value }} blocks and does not catch up"
      - alert: PsephosManyRounds
        expr: increase(psephos_block_rounds_sum[10m]) / increase(psephos_block_rounds_count[10m]) > 1.5
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosmanyrounds
          summary: "blocks take {{ $value | humanize }} rounds at {{ $labels.instance }}"
      - alert: PsephosFinalitySlow
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(psephos_finality_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosfinalityslow
          summary: "one block in twenty takes longer than {{ $value | humanizeDuration }} at {{ $labels.instance }}"
      - alert: PsephosEquivocation
        expr: psephos_equivocations_total > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosequivocation
          summary: "{{ $labels.instance }} has caught a validator that signed two conflicting statements"
      - alert: PsephosBugContained
        expr: psephos_contained_bugs_total > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosbugcontained
          summary: "a transaction met a bug at {{ $labels.instance }}: fix all validators, then restart the gateways before the grace ends"
      - alert: PsephosFork
        expr: psephos_fork_detected == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosfork
          summary: "{{ $labels.instance }} has seen a fork, or has stopped because of a recovery point"
      - alert: PsephosGuardLost
        expr: psephos_guard_lost == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosguardlost
          summary: "{{ $labels.instance }} does not sign: its guard counts as lost"
      - alert: PsephosTrusteeShareMissing
        expr: psephos_trustee_share_missing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephostrusteesharemissing
          summary: "{{ $labels.instance }} is a trustee without its share: it cannot help to count secret elections"
      - alert: PsephosKeyUsedTwice
        expr: psephos_keys_used_twice > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephoskeyusedtwice
          summary: "{{ $labels.instance }} sees two processes with the same key, which can fork the chain"
      - alert: PsephosClockWrong
        expr: psephos_clock_error_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosclockwrong
          summary: "the clock of {{ $labels.instance }} differs by {{ $value }} s from those of most validators"
      - alert: PsephosMempoolFills
        expr: sum by (instance) (psephos_mempool_transactions) > 25000 or psephos_mempool_bytes > 67108864
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosmempoolfills
          summary: "the mempool of {{ $labels.instance }} is filling faster than blocks can drain it"
      - alert: PsephosDiskSlow
        expr: histogram_quantile(0.95, sum by (instance, what, le) (rate(psephos_disk_sync_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosdiskslow
          summary: "syncs of the {{ $labels.what }} take {{ $value | humanizeDuration }} at {{ $labels.instance }}"
      - alert: PsephosMemoryHigh
        # Three quarters of the 1 GiB that compose and Helm give a process. Raise it together with that limit.
        expr: process_resident_memory_bytes{job=~"psephos-.*"} > 805306368
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosmemoryhigh
          summary: "{{ $labels.instance }} uses {{ $value | humanize1024 }}B of memory"
      - alert: PsephosDiskLow
        # A backup or a restore needs room for a second copy of the chain. So this fires 2 GiB before that room is gone.
        expr: psephos_disk_free_bytes{what="chain"} < ignoring (what) (psephos_leveldb_files_bytes + 2147483648)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosdisklow
          summary: "{{ $value | humanize1024 }}B are left at {{ $labels.instance }}: soon a backup will not fit"
      - alert: PsephosDiskFull
        expr: psephos_disk_free_bytes < 2147483648
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosdiskfull
          summary: "{{ $value | humanize1024 }}B are left for the {{ $labels.what }} of {{ $labels.instance }}"
      - alert: PsephosEventLoopLags
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(psephos_event_loop_lag_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephoseventlooplags
          summary: "the event loop of {{ $labels.instance }} lags by {{ $value | humanizeDuration }}"
      - alert: PsephosGatewayNoQuorum
        expr: psephos_gateway_waiting{cause="no_quorum"} == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosgatewaynoquorum
          summary: "{{ $labels.instance }} cannot reach a quorum, and is queueing records in its journal"
      - alert: PsephosGatewayHeldUp
        expr: sum by (instance) (psephos_gateway_waiting{cause!="no_quorum"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosgatewayheldup
          summary: "a quorum answers {{ $labels.instance }}, but records cannot become final there: its /ready says why"
      - alert: PsephosGatewayStorage
        expr: psephos_gateway_level >= 4
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosgatewaystorage
          summary: "{{ $labels.instance }} is at level {{ $value }}: its disk has failed or stalls"
      - alert: PsephosSecretsDiffer
        expr: count by (secret) (count by (secret, fingerprint) (psephos_gateway_secret_info)) > 1
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephossecretsdiffer
          summary: >-
            the gateways have different files {{ $labels.secret }}. Overwriting a master secret strands its elections:
            finish those first, and keep a copy
      - alert: PsephosJournalLoss
        expr: psephos_gateway_journal_loss == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosjournalloss
          summary: "{{ $labels.instance }} may have lost accepted votes: its /ready names the elections that will time out"
      - alert: PsephosJournalOld
        expr: psephos_gateway_journal_age_seconds > 60 and ignoring (cause) psephos_gateway_waiting{cause="no_quorum"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosjournalold
          summary: "a record has waited {{ $value | humanizeDuration }} at {{ $labels.instance }}, despite a quorum"
      - alert: PsephosDeliveryOverdue
        expr: min by (gateway) (psephos_gateway_delivery_left_seconds)
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosdeliveryoverdue
          summary: >-
            an election waits for gateway {{ $labels.gateway }}, for {{ $value | humanizeDuration }} more, or longer if the
            chain has halted (version 3 of the rules). If the gateway is down, start it
            with its journal; if it runs, see its conditions. Removing it gives up its votes, and the result still says complete
      # A gateway that comes back too late rejects its votes before it is first scraped, so `increase` alone would miss them.
      - alert: PsephosVotesMissedTheEnd
        expr: >-
          psephos_gateway_rejected_ballots_total{reason=~"election-closed|too-late"} > 0
          unless (psephos_gateway_rejected_ballots_total == psephos_gateway_rejected_ballots_total offset 1h
          and increase(psephos_gateway_rejected_ballots_total[1h]) == 0)
        labels: {severity: critical}
        annotations:
          runbook: docs/reference/alerts.md#psephosvotesmissedtheend
          summary: "{{ $labels.instance }} has accepted {{ $value }} votes that missed their election's end ({{ $labels.reason }})"
      - alert: PsephosAnchorsFailed
        expr: psephos_gateway_anchors_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosanchorsfailed
          summary: "validators refuse {{ $value }} anchors of {{ $labels.instance }}"
      - alert: PsephosPublicationOld
        expr: time() - (psephos_gateway_published_timestamp_seconds > 0) > 10800 and increase(psephos_gateway_durable_total[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephospublicationold
          summary: "no block has been published for {{ $value | humanizeDuration }}, although new records arrive"
      - alert: PsephosPublisherPoor
        expr: psephos_publisher_affordable < 48
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephospublisherpoor
          summary: "the publisher's account can pay for {{ $value }} more publications"
      - alert: PsephosMirrorBehind
        expr: scalar(max(psephos_head_timestamp_seconds)) - psephos_mirror_head_timestamp_seconds > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosmirrorbehind
          summary: "the mirror's newest block is {{ $value | humanizeDuration }} older than the network's"
      - alert: PsephosCallbacksFailed
        expr: psephos_gateway_callbacks_failed > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephoscallbacksfailed
          summary: "{{ $labels.instance }} has given up {{ $value }} callbacks"
      - alert: PsephosGatewayOverloaded
        expr: rate(psephos_gateway_overloaded_total[1m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosgatewayoverloaded
          summary: "{{ $labels.instance }} is overloaded, and refuses {{ $value | humanize }} requests a second"
      - alert: PsephosGatewayErrors
        expr: >-
          sum by (instance) (rate(psephos_gateway_http_failed_total[5m])) > 0.1
          unless on (instance) rate(psephos_gateway_overloaded_total[5m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/reference/alerts.md#psephosgatewayerrors
          summary: "{{ $labels.instance }} answers {{ $value | humanize }} requests a second with 5xx"
