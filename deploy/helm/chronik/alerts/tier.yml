# Alerts on the S3 tier. docs/monitor.md has the set-up.
groups:
  - name: chronik-tier
    rules:
      - alert: ChronikTierFailing
        expr: sum by (cluster, topic) (chronik_broker_tier_failing_partitions) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The tier fails for {{ $labels.topic }}."
          runbook: docs/runbooks.md#chroniktierfailing

      # Twice the default of tier.upload-after-ms.
      - alert: ChronikTierUploadsLate
        expr: max by (cluster, topic) (chronik_broker_tier_waiting_seconds) > 7200
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Records of {{ $labels.topic }} have waited over 2 hours for their upload."
          runbook: docs/runbooks.md#chroniktieruploadslate

      # The timestamp is 0 both without a bucket and before the first backup. Requests show that there is a bucket.
      - alert: ChronikTierBackupOld
        expr: |
          time() - max by (cluster) (chronik_controller_tier_backup_timestamp_seconds) > 900
          and on (cluster) chronik_controller_tier_requests_total > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The metadata has not been backed up to the bucket for 15 minutes."
          runbook: docs/runbooks.md#chroniktierbackupold
