# docs/reference/alerts.md explains each alert, and says what to do.
groups:
  - name: psephos
    rules:
      - alert: PsephosProcessDown
        expr: up{job=~"psephos-.*"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: PsephosChainStands
        expr: min(psephos_block_overdue_seconds) > 30
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "a block has been due for {{ $value | humanizeDuration }}"
      - alert: PsephosBelowQuorum
        expr: psephos_validators_within_reach < psephos_quorum
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $value }} validators, fewer than a quorum"
      - alert: PsephosValidatorSilent
        expr: min by (validator) (psephos_validator_silent_seconds) > 60
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "no node has heard from {{ $labels.validator }} for {{ $value | humanizeDuration }}"
      - alert: PsephosNodeBehind
        expr: psephos_behind_blocks > 20
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} blocks and does not catch up"
      - alert: PsephosManyRounds
        expr: increase(psephos_block_rounds_sum[10m]) / increase(psephos_block_rounds_count[10m]) > 1.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "blocks take {{ $value | humanize }} rounds at {{ $labels.instance }}"
      - alert: PsephosFinalitySlow
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(psephos_finality_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "one block in twenty takes longer than {{ $value | humanizeDuration }} at {{ $labels.instance }}"
      - alert: PsephosEquivocation
        expr: psephos_equivocations_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has caught a validator that signed two conflicting statements"
      - alert: PsephosFork
        expr: psephos_fork_detected == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has seen a fork, or has stopped because of a recovery point"
      - alert: PsephosGuardLost
        expr: psephos_guard_lost == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not sign: its guard counts as lost"
      - alert: PsephosTrusteeShareMissing
        expr: psephos_trustee_share_missing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is a trustee without its share: it cannot help to count secret elections"
      - alert: PsephosKeyUsedTwice
        expr: psephos_keys_used_twice > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees two processes with the same key, which can fork the chain"
      - alert: PsephosClockWrong
        expr: psephos_clock_error_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs by {{ $value }} s from those of most validators"
      - alert: PsephosMempoolFills
        expr: sum by (instance) (psephos_mempool_transactions) > 25000 or psephos_mempool_bytes > 67108864
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the mempool of {{ $labels.instance }} is filling faster than blocks can drain it"
      - alert: PsephosDiskSlow
        expr: histogram_quantile(0.95, sum by (instance, what, le) (rate(psephos_disk_sync_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "syncs of the {{ $labels.what }} take {{ $value | humanizeDuration }} at {{ $labels.instance }}"
      - alert: PsephosMemoryHigh
        # Three quarters of the 1 GiB that compose and Helm give a process. Raise it together with that limit.
        expr: process_resident_memory_bytes{job=~"psephos-.*"} > 805306368
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize1024 }}B of memory"
      - alert: PsephosDiskLow
        # A backup or a restore needs room for a second copy of the chain. So this fires 2 GiB before that room is gone.
        expr: psephos_disk_free_bytes{what="chain"} < ignoring (what) (psephos_leveldb_files_bytes + 2147483648)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B are left at {{ $labels.instance }}: soon a backup will not fit"
      - alert: PsephosDiskFull
        expr: psephos_disk_free_bytes < 2147483648
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize1024 }}B are left for the {{ $labels.what }} of {{ $labels.instance }}"
      - alert: PsephosEventLoopLags
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(psephos_event_loop_lag_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.instance }} lags by {{ $value | humanizeDuration }}"
      - alert: PsephosGatewayNoQuorum
        expr: psephos_gateway_waiting{cause="no_quorum"} == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a quorum, and is queueing records in its journal"
      - alert: PsephosGatewayHeldUp
        expr: sum by (instance) (psephos_gateway_waiting{cause!="no_quorum"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a quorum answers {{ $labels.instance }}, but records cannot become final there: its /ready says why"
      - alert: PsephosGatewayStorage
        expr: psephos_gateway_level >= 4
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is at level {{ $value }}: its journal's disk has failed"
      - alert: PsephosSecretsDiffer
        expr: count by (secret) (count by (secret, fingerprint) (psephos_gateway_secret_info)) > 1
        labels: {severity: critical}
        annotations:
          summary: >-
            the gateways have different files {{ $labels.secret }}. Overwriting a master secret strands its elections:
            finish those first, and keep a copy
      - alert: PsephosJournalLoss
        expr: psephos_gateway_journal_loss == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} may have lost accepted votes: its /ready names the elections that will time out"
      - alert: PsephosJournalOld
        expr: psephos_gateway_journal_age_seconds > 60 and ignoring (cause) psephos_gateway_waiting{cause="no_quorum"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a record has waited {{ $value | humanizeDuration }} at {{ $labels.instance }}, despite a quorum"
      - alert: PsephosDeliveryOverdue
        expr: min by (gateway) (psephos_gateway_delivery_left_seconds)
        labels: {severity: critical}
        annotations:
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
          summary: "{{ $labels.instance }} has accepted {{ $value }} votes that missed their election's end ({{ $labels.reason }})"
      - alert: PsephosAnchorsFailed
        expr: psephos_gateway_anchors_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "validators refuse {{ $value }} anchors of {{ $labels.instance }}"
      - alert: PsephosPublicationOld
        expr: time() - (psephos_gateway_published_timestamp_seconds > 0) > 10800 and increase(psephos_gateway_durable_total[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "no block has been published for {{ $value | humanizeDuration }}, although new records arrive"
      - alert: PsephosPublisherPoor
        expr: psephos_publisher_affordable < 48
        labels: {severity: warning}
        annotations:
          summary: "the publisher's account can pay for {{ $value }} more publications"
      - alert: PsephosMirrorBehind
        expr: scalar(max(psephos_head_timestamp_seconds)) - psephos_mirror_head_timestamp_seconds > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the mirror's newest block is {{ $value | humanizeDuration }} older than the network's"
      - alert: PsephosCallbacksFailed
        expr: psephos_gateway_callbacks_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has given up {{ $value }} callbacks"
      - alert: PsephosGatewayOverloaded
        expr: rate(psephos_gateway_overloaded_total[1m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and refuses {{ $value | humanize }} requests a second"
      - alert: PsephosGatewayErrors
        expr: >-
          sum by (instance) (rate(psephos_gateway_http_failed_total[5m])) > 0.1
          unless on (instance) rate(psephos_gateway_overloaded_total[5m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value | humanize }} requests a second with 5xx"
