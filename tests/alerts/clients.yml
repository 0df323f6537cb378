# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/clients.yml]
tests:
  # The burst of errors during one failover does not fire it.
  - interval: 1m
    input_series:
      - series: 'chronik_gateway_produce_partition_errors_total{instance="g1", error="19"}'
        values: 0x4 600+600x19 12000x29
      - { series: 'chronik_gateway_produce_partition_errors_total{instance="g1", error="6"}', values: 0x4 5000x40 }
    alert_rule_test:
      - { alertname: ChronikProduceErrors, eval_time: 14m }
      - alertname: ChronikProduceErrors
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, error: 19 }
            exp_annotations:
              summary: "Producers keep getting Kafka's error 19."
              runbook: docs/runbooks.md#chronikproduceerrors
      - { alertname: ChronikProduceErrors, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'chronik_gateway_connections_refused_total{instance="g1"}', values: 0x4 5+5x19 100x29 }
    alert_rule_test:
      - { alertname: ChronikConnectionsRefused, eval_time: 14m }
      - alertname: ChronikConnectionsRefused
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: "g1 refuses connections: there are too many."
              runbook: docs/runbooks.md#chronikconnectionsrefused
      - { alertname: ChronikConnectionsRefused, eval_time: 35m }

  # The other two groups have read all but a transaction's marker.
  - interval: 1m
    input_series:
      - { series: 'chronik_group_lag_offsets{group="billing", topic="orders"}', values: 0+10x29 0x9 }
      - { series: 'chronik_group_consumed_offsets_total{group="billing", topic="orders"}', values: 0x29 300+10x9 }
      - { series: 'chronik_group_lag_offsets{group="at-marker", topic="orders"}', values: 0x9 1x30 }
      - { series: 'chronik_group_consumed_offsets_total{group="at-marker", topic="orders"}', values: 0x9 50x30 }
      - { series: 'chronik_group_lag_offsets{group="idle", topic="orders"}', values: 1x40 }
      - { series: 'chronik_group_consumed_offsets_total{group="idle", topic="orders"}', values: 50x40 }
    alert_rule_test:
      - { alertname: ChronikGroupStalled, eval_time: 19m }
      - alertname: ChronikGroupStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, group: billing, topic: orders }
            exp_annotations:
              summary: "The group billing has stopped reading orders."
              runbook: docs/runbooks.md#chronikgroupstalled
      - { alertname: ChronikGroupStalled, eval_time: 31m }

  # Retention deletes as fast as producers write, so the lag stays the same.
  - interval: 1m
    input_series:
      - { series: 'chronik_group_lag_offsets{group="billing", topic="orders"}', values: 500x40 }
      - { series: 'chronik_group_skipped_offsets{group="billing", topic="orders"}', values: 0+10x40 }
      - { series: 'chronik_group_consumed_offsets_total{group="billing", topic="orders"}', values: 0x40 }
    alert_rule_test:
      - alertname: ChronikGroupStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, group: billing, topic: orders }
            exp_annotations:
              summary: "The group billing has stopped reading orders."
              runbook: docs/runbooks.md#chronikgroupstalled

  - interval: 1m
    input_series:
      - { series: 'chronik_group_lag_offsets{group="billing", topic="orders"}', values: 9000+100x39 9000-100x19 }
      - { series: 'chronik_group_consumed_offsets_total{group="billing", topic="orders"}', values: 0+600x60 }
      - { series: 'chronik_group_lag_offsets{group="fast", topic="orders"}', values: 9000+100x60 }
      - { series: 'chronik_group_consumed_offsets_total{group="fast", topic="orders"}', values: 0+60000x60 }
      - { series: 'chronik_group_lag_offsets{group="catching-up", topic="orders"}', values: 90000-100x60 }
      - { series: 'chronik_group_consumed_offsets_total{group="catching-up", topic="orders"}', values: 0+600x60 }
    alert_rule_test:
      - { alertname: ChronikGroupFallingBehind, eval_time: 29m }
      - alertname: ChronikGroupFallingBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, group: billing, topic: orders }
            exp_annotations:
              summary: "The group billing is over 10 minutes behind on orders."
              runbook: docs/runbooks.md#chronikgroupfallingbehind
      - { alertname: ChronikGroupFallingBehind, eval_time: 45m }

  - interval: 1m
    input_series:
      - { series: 'chronik_group_lag_incomplete{group="billing", topic="orders"}', values: 1x34 0x5 }
      - { series: 'chronik_group_lag_incomplete{group="billing", topic="refunds"}', values: 1x34 0x5 }
      - { series: 'chronik_group_lag_incomplete{group="fast", topic="orders"}', values: 0x40 }
    alert_rule_test:
      - { alertname: ChronikGroupLagIncomplete, eval_time: 29m }
      - alertname: ChronikGroupLagIncomplete
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Groups whose lag may be higher than it shows: 1."
              runbook: docs/runbooks.md#chronikgrouplagincomplete
      - { alertname: ChronikGroupLagIncomplete, eval_time: 36m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_late_transactions{instance="b1"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikTransactionHanging, eval_time: 5m }
      - alertname: ChronikTransactionHanging
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Partitions on b1 with a hanging transaction: 1."
              runbook: docs/runbooks.md#chroniktransactionhanging
      - { alertname: ChronikTransactionHanging, eval_time: 25m }

  # The few failures while a target is created do not fire it.
  - interval: 1m
    input_series:
      - { series: 'chronik_broker_dead_letter_failures_total{instance="b1"}', values: 0x4 12+12x9 120x9 }
      - { series: 'chronik_broker_dead_letter_failures_total{instance="b2"}', values: 0x4 3x19 }
    alert_rule_test:
      - { alertname: ChronikDeadLettersFailing, eval_time: 9m }
      - alertname: ChronikDeadLettersFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "A share group is held back, because b1 cannot write its dead letters."
              runbook: docs/runbooks.md#chronikdeadlettersfailing
      - { alertname: ChronikDeadLettersFailing, eval_time: 18m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_retention_holds_near_limit{instance="b1"}', values: 0x4 1x9 0x9 }
      - { series: 'chronik_broker_retention_holds_near_limit{instance="b2"}', values: 0x4 2x9 0x9 }
    alert_rule_test:
      - { alertname: ChronikRetentionHoldNearLimit, eval_time: 5m }
      - alertname: ChronikRetentionHoldNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Partitions in which retention cannot wait much longer for a group: 3."
              runbook: docs/runbooks.md#chronikretentionholdnearlimit
      - { alertname: ChronikRetentionHoldNearLimit, eval_time: 15m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_retention_hold_records_given_up_total{instance="b1"}', values: 0x4 900x40 }
    alert_rule_test:
      - { alertname: ChronikRetentionHoldExceeded, eval_time: 4m }
      - alertname: ChronikRetentionHoldExceeded
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1 }
            exp_annotations:
              summary: "Retention on b1 has deleted records that it was holding for a group."
              runbook: docs/runbooks.md#chronikretentionholdexceeded
      - { alertname: ChronikRetentionHoldExceeded, eval_time: 36m }
