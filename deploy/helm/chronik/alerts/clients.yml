# Alerts on producers, groups and transactions. docs/monitor.md has the set-up.
groups:
  - name: chronik-clients
    rules:
      - alert: ChronikProduceErrors
        expr: sum by (cluster, error) (rate(chronik_gateway_produce_partition_errors_total[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Producers keep getting Kafka's error {{ $labels.error }}."
          runbook: docs/runbooks.md#chronikproduceerrors

      - alert: ChronikConnectionsRefused
        expr: rate(chronik_gateway_connections_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses connections: there are too many."
          runbook: docs/runbooks.md#chronikconnectionsrefused

      # The lag must grow: a transaction's final marker leaves a lag that never ends. Once retention overtakes the
      # group, the skipped offsets grow instead.
      - alert: ChronikGroupStalled
        expr: |
          (
            max by (cluster, group, topic) (chronik_group_lag_offsets)
              > max by (cluster, group, topic) (chronik_group_lag_offsets offset 15m)
            or max by (cluster, group, topic) (chronik_group_skipped_offsets)
              > max by (cluster, group, topic) (chronik_group_skipped_offsets offset 15m)
          )
          and sum by (cluster, group, topic) (rate(chronik_group_consumed_offsets_total[15m])) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The group {{ $labels.group }} has stopped reading {{ $labels.topic }}."
          runbook: docs/runbooks.md#chronikgroupstalled

      - alert: ChronikGroupFallingBehind
        expr: |
          max by (cluster, group, topic) (chronik_group_lag_offsets)
            > max by (cluster, group, topic) (chronik_group_lag_offsets offset 15m) + 1000
          and max by (cluster, group, topic) (chronik_group_lag_offsets)
            / (sum by (cluster, group, topic) (rate(chronik_group_consumed_offsets_total[15m])) > 0) > 600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The group {{ $labels.group }} is over 10 minutes behind on {{ $labels.topic }}."
          runbook: docs/runbooks.md#chronikgroupfallingbehind

      # One alert for all groups: a broker that does not answer affects many at once.
      - alert: ChronikGroupLagIncomplete
        expr: sum by (cluster) (max by (cluster, group) (chronik_group_lag_incomplete)) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Groups whose lag may be higher than it shows: {{ $value }}."
          runbook: docs/runbooks.md#chronikgrouplagincomplete

      - alert: ChronikTransactionHanging
        expr: chronik_broker_late_transactions > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Partitions on {{ $labels.instance }} with a hanging transaction: {{ $value }}."
          runbook: docs/runbooks.md#chroniktransactionhanging

      # A broker retries every few seconds, so this window stays filled while the failure lasts.
      - alert: ChronikDeadLettersFailing
        expr: rate(chronik_broker_dead_letter_failures_total[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A share group is held back, because {{ $labels.instance }} cannot write its dead letters."
          runbook: docs/runbooks.md#chronikdeadlettersfailing

      - alert: ChronikRetentionHoldNearLimit
        expr: sum by (cluster) (chronik_broker_retention_holds_near_limit) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Partitions in which retention cannot wait much longer for a group: {{ $value }}."
          runbook: docs/runbooks.md#chronikretentionholdnearlimit

      - alert: ChronikRetentionHoldExceeded
        expr: increase(chronik_broker_retention_hold_records_given_up_total[30m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Retention on {{ $labels.instance }} has deleted records that it was holding for a group."
          runbook: docs/runbooks.md#chronikretentionholdexceeded
