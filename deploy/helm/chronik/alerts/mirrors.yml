# Alerts on mirrors. docs/monitor.md has the set-up.
groups:
  - name: chronik-mirrors
    rules:
      - alert: ChronikMirrorLagging
        expr: max by (cluster, mirror) (chronik_broker_mirror_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} is over a minute behind its source."
          runbook: docs/runbooks.md#chronikmirrorlagging

      - alert: ChronikMirrorPartitionsFailed
        expr: sum by (cluster, mirror) (chronik_broker_mirror_failed_partitions) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions of mirror {{ $labels.mirror }} copy nothing more."
          runbook: docs/runbooks.md#chronikmirrorpartitionsfailed

      - alert: ChronikMirrorLostRecords
        expr: sum by (cluster, mirror) (increase(chronik_broker_mirror_lost_offsets_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has deleted records before they were copied."
          runbook: docs/runbooks.md#chronikmirrorlostrecords

      - alert: ChronikMirrorSyncIncomplete
        expr: max by (cluster, mirror) (chronik_controller_mirror_sync_age_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not copy all topics, configs, group offsets or ACLs."
          runbook: docs/runbooks.md#chronikmirrorsyncincomplete
