# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/mirrors.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'chronik_broker_mirror_lag_seconds{mirror="east"}', values: 50x4 70x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikMirrorLagging, eval_time: 9m }
      - alertname: ChronikMirrorLagging
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, mirror: east }
            exp_annotations:
              summary: "Mirror east is over a minute behind its source."
              runbook: docs/runbooks.md#chronikmirrorlagging
      - { alertname: ChronikMirrorLagging, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_mirror_failed_partitions{mirror="east"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikMirrorPartitionsFailed, eval_time: 5m }
      - alertname: ChronikMirrorPartitionsFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, mirror: east }
            exp_annotations:
              summary: "Partitions of mirror east copy nothing more."
              runbook: docs/runbooks.md#chronikmirrorpartitionsfailed
      - { alertname: ChronikMirrorPartitionsFailed, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_mirror_lost_offsets_total{mirror="east"}', values: 0x4 7x29 }
    alert_rule_test:
      - { alertname: ChronikMirrorLostRecords, eval_time: 4m }
      - alertname: ChronikMirrorLostRecords
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, mirror: east }
            exp_annotations:
              summary: "The source of mirror east has deleted records before they were copied."
              runbook: docs/runbooks.md#chronikmirrorlostrecords
      - { alertname: ChronikMirrorLostRecords, eval_time: 21m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_mirror_sync_age_seconds{mirror="east"}', values: 5x4 400x19 5x9 }
    alert_rule_test:
      - { alertname: ChronikMirrorSyncIncomplete, eval_time: 9m }
      - alertname: ChronikMirrorSyncIncomplete
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, mirror: east }
            exp_annotations:
              summary: "Mirror east does not copy all topics, configs, group offsets or ACLs."
              runbook: docs/runbooks.md#chronikmirrorsyncincomplete
      - { alertname: ChronikMirrorSyncIncomplete, eval_time: 25m }
