# Alerts on disks. docs/monitor.md has the set-up.
groups:
  - name: chronik-disks
    rules:
      - alert: ChronikDiskFull
        expr: |
          chronik_broker_disk_free_bytes < chronik_broker_disk_reserved_bytes
          or chronik_broker_wal_disk_free_bytes < chronik_broker_wal_disk_reserved_bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          runbook: docs/runbooks.md#chronikdiskfull

      - alert: ChronikDiskLow
        expr: |
          chronik_broker_disk_free_bytes / chronik_broker_disk_size_bytes < 0.15
          or chronik_broker_wal_disk_free_bytes / chronik_broker_wal_disk_size_bytes < 0.15
          or chronik_controller_disk_free_bytes / chronik_controller_disk_size_bytes < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has under 15% free."
          runbook: docs/runbooks.md#chronikdisklow

      - alert: ChronikDiskFillingUp
        expr: |
          predict_linear(chronik_broker_disk_free_bytes[60m], 6 * 3600) < chronik_broker_disk_reserved_bytes
          and chronik_broker_disk_free_bytes / chronik_broker_disk_size_bytes < 0.5
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "At this rate, the disk of {{ $labels.instance }} is full within 6 hours."
          runbook: docs/runbooks.md#chronikdiskfillingup

      - alert: ChronikDiskStuck
        expr: chronik_broker_disk_stuck == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs."
          runbook: docs/runbooks.md#chronikdiskstuck

      - alert: ChronikFsyncSlow
        expr: histogram_quantile(0.99, rate(chronik_broker_fsync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Fsyncs on {{ $labels.instance }} take over 0.5 s (p99)."
          runbook: docs/runbooks.md#chronikfsyncslow

      - alert: ChronikLogsDamaged
        expr: chronik_broker_logs_damaged > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Damaged logs on {{ $labels.instance }}: {{ $value }}."
          runbook: docs/runbooks.md#chroniklogsdamaged

      - alert: ChronikScrubLate
        expr: chronik_broker_scrub_round_seconds > 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The scrub on {{ $labels.instance }} has not completed its round in two weeks."
          runbook: docs/runbooks.md#chronikscrublate

      - alert: ChronikCopiesWithoutRoom
        expr: max by (cluster) (chronik_controller_copies_without_room) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Copies of logs that do not fit on their disk: {{ $value }}."
          runbook: docs/runbooks.md#chronikcopieswithoutroom
