# Alerts on partitions and their replication. docs/monitor.md has the set-up.
groups:
  - name: chronik-partitions
    rules:
      - alert: ChronikPartitionsOffline
        expr: |
          max by (cluster) (
            chronik_controller_partitions{state="offline"} and on (cluster, instance) chronik_controller_is_leader == 1
          ) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions that take no writes: {{ $value }}."
          runbook: docs/runbooks.md#chronikpartitionsoffline

      - alert: ChronikPartitionsUnderMinIsr
        expr: |
          max by (cluster) (
            chronik_controller_partitions{state="under_min_isr"}
            and on (cluster, instance) chronik_controller_is_leader == 1
          ) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions that refuse acks=all: {{ $value }}."
          runbook: docs/runbooks.md#chronikpartitionsunderminisr

      - alert: ChronikPartitionsUnderReplicated
        expr: |
          max by (cluster) (
            chronik_controller_partitions{state="under_replicated"}
            and on (cluster, instance) chronik_controller_is_leader == 1
          ) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Partitions with a replica out of sync: {{ $value }}."
          runbook: docs/runbooks.md#chronikpartitionsunderreplicated

      - alert: ChronikFollowerLagging
        expr: max by (cluster, peer) (chronik_broker_raft_follower_lag_seconds) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Replicas on broker {{ $labels.peer }} are over 5 s behind."
          runbook: docs/runbooks.md#chronikfollowerlagging

      # New topics and moves cause elections too.
      - alert: ChronikLeadersUnstable
        expr: |
          sum by (cluster, job) (
            increase(chronik_broker_leaders_elected_total[5m]) or increase(chronik_controller_leaders_elected_total[5m])
          ) > 2
          unless on (cluster) changes(chronik_controller_topics[5m]) > 0
          unless on (cluster) max_over_time(chronik_controller_reassignments[5m]) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Leaders in {{ $labels.job }} have kept changing for 30 minutes."
          runbook: docs/runbooks.md#chronikleadersunstable

      - alert: ChronikCommitsSlow
        expr: histogram_quantile(0.99, rate(chronik_broker_raft_commit_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Commits on {{ $labels.instance }} take over 1 s (p99)."
          runbook: docs/runbooks.md#chronikcommitsslow

      - alert: ChronikReplicasNotRunning
        expr: chronik_broker_replicas_missing > 0 or chronik_broker_replicas_failed > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replicas that do not run on {{ $labels.instance }}: {{ $value }}."
          runbook: docs/runbooks.md#chronikreplicasnotrunning

      - alert: ChronikReplicasIncomplete
        expr: chronik_broker_replicas_incomplete > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replicas on {{ $labels.instance }} that may have lost records: {{ $value }}."
          runbook: docs/runbooks.md#chronikreplicasincomplete

      - alert: ChronikBalancerBlocked
        expr: |
          max by (cluster, task) (
            chronik_controller_balancer_obstacles{task=~"heal|disk"}
            and on (cluster, instance) chronik_controller_is_leader == 1
          ) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The balancer cannot do its task {{ $labels.task }}."
          runbook: docs/runbooks.md#chronikbalancerblocked
