# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/disks.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'chronik_broker_disk_free_bytes{instance="b1"}', values: 60x4 40x19 60x9 }
      - { series: 'chronik_broker_disk_reserved_bytes{instance="b1"}', values: 50x200 }
    alert_rule_test:
      - { alertname: ChronikDiskFull, eval_time: 5m }
      - alertname: ChronikDiskFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1 }
            exp_annotations:
              summary: "The disk of b1 is full."
              runbook: docs/runbooks.md#chronikdiskfull
      - { alertname: ChronikDiskFull, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_wal_disk_free_bytes{instance="b1"}', values: 60x4 40x19 60x9 }
      - { series: 'chronik_broker_wal_disk_reserved_bytes{instance="b1"}', values: 50x200 }
    alert_rule_test:
      - { alertname: ChronikDiskFull, eval_time: 5m }
      - alertname: ChronikDiskFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1 }
            exp_annotations:
              summary: "The disk of b1 is full."
              runbook: docs/runbooks.md#chronikdiskfull
      - { alertname: ChronikDiskFull, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_disk_free_bytes{instance="b1"}', values: 160x4 140x19 160x9 }
      - { series: 'chronik_broker_disk_size_bytes{instance="b1"}', values: 1000x40 }
    alert_rule_test:
      - { alertname: ChronikDiskLow, eval_time: 14m }
      - alertname: ChronikDiskLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "The disk of b1 has under 15% free."
              runbook: docs/runbooks.md#chronikdisklow
      - { alertname: ChronikDiskLow, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_disk_free_bytes{instance="b1"}', values: 520-2x60 400x70 }
      - { series: 'chronik_broker_disk_size_bytes{instance="b1"}', values: 1000x200 }
      - { series: 'chronik_broker_disk_reserved_bytes{instance="b1"}', values: 50x200 }
    alert_rule_test:
      - { alertname: ChronikDiskFillingUp, eval_time: 40m }
      - alertname: ChronikDiskFillingUp
        eval_time: 41m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "At this rate, the disk of b1 is full within 6 hours."
              runbook: docs/runbooks.md#chronikdiskfillingup
      - { alertname: ChronikDiskFillingUp, eval_time: 120m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_disk_stuck{instance="b1"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikDiskStuck, eval_time: 5m }
      - alertname: ChronikDiskStuck
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1 }
            exp_annotations:
              summary: "The disk of b1 hangs."
              runbook: docs/runbooks.md#chronikdiskstuck
      - { alertname: ChronikDiskStuck, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_fsync_seconds_bucket{instance="b1", le="0.1"}', values: 0+9x4 36x19 45+9x19 }
      - { series: 'chronik_broker_fsync_seconds_bucket{instance="b1", le="2.5"}', values: 0+9x44 }
      - { series: 'chronik_broker_fsync_seconds_bucket{instance="b1", le="+Inf"}', values: 0+9x44 }
    alert_rule_test:
      - { alertname: ChronikFsyncSlow, eval_time: 14m }
      - alertname: ChronikFsyncSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Fsyncs on b1 take over 0.5 s (p99)."
              runbook: docs/runbooks.md#chronikfsyncslow
      - { alertname: ChronikFsyncSlow, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_logs_damaged{instance="b1"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikLogsDamaged, eval_time: 14m }
      - alertname: ChronikLogsDamaged
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Damaged logs on b1: 1."
              runbook: docs/runbooks.md#chroniklogsdamaged
      - { alertname: ChronikLogsDamaged, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_scrub_round_seconds{instance="b1"}', values: 1209360+60x24 0x9 }
    alert_rule_test:
      - { alertname: ChronikScrubLate, eval_time: 14m }
      - alertname: ChronikScrubLate
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "The scrub on b1 has not completed its round in two weeks."
              runbook: docs/runbooks.md#chronikscrublate
      - { alertname: ChronikScrubLate, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_copies_without_room{instance="c1"}', values: 0x4 2x19 0x9 }
      - { series: 'chronik_controller_copies_without_room{instance="c2"}', values: 0x34 }
    alert_rule_test:
      - { alertname: ChronikCopiesWithoutRoom, eval_time: 9m }
      - alertname: ChronikCopiesWithoutRoom
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Copies of logs that do not fit on their disk: 2."
              runbook: docs/runbooks.md#chronikcopieswithoutroom
      - { alertname: ChronikCopiesWithoutRoom, eval_time: 25m }
