# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/partitions.yml]
tests:
  # The second controller is cut off, and its old count is ignored.
  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_partitions{instance="c1", state="offline"}', values: 0x4 3x19 0x9 }
      - { series: 'chronik_controller_is_leader{instance="c2"}', values: 0x40 }
      - { series: 'chronik_controller_partitions{instance="c2", state="offline"}', values: 7x40 }
    alert_rule_test:
      - { alertname: ChronikPartitionsOffline, eval_time: 5m }
      - alertname: ChronikPartitionsOffline
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Partitions that take no writes: 3."
              runbook: docs/runbooks.md#chronikpartitionsoffline
      - { alertname: ChronikPartitionsOffline, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_partitions{instance="c1", state="under_min_isr"}', values: 0x4 3x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikPartitionsUnderMinIsr, eval_time: 5m }
      - alertname: ChronikPartitionsUnderMinIsr
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Partitions that refuse acks=all: 3."
              runbook: docs/runbooks.md#chronikpartitionsunderminisr
      - { alertname: ChronikPartitionsUnderMinIsr, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_partitions{instance="c1", state="under_replicated"}', values: 0x4 3x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikPartitionsUnderReplicated, eval_time: 14m }
      - alertname: ChronikPartitionsUnderReplicated
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Partitions with a replica out of sync: 3."
              runbook: docs/runbooks.md#chronikpartitionsunderreplicated
      - { alertname: ChronikPartitionsUnderReplicated, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_raft_follower_lag_seconds{instance="b1", peer="2"}', values: 1x4 8x19 1x9 }
    alert_rule_test:
      - { alertname: ChronikFollowerLagging, eval_time: 19m }
      - alertname: ChronikFollowerLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, peer: 2 }
            exp_annotations:
              summary: "Replicas on broker 2 are over 5 s behind."
              runbook: docs/runbooks.md#chronikfollowerlagging
      - { alertname: ChronikFollowerLagging, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_leaders_elected_total{instance="b1", job="chronik-broker"}', values: 0+5x40 200x20 }
      - { series: 'chronik_broker_leaders_elected_total{cluster="growing"}', values: 0+5x60 }
      - { series: 'chronik_controller_topics{cluster="growing"}', values: 0+1x60 }
      - { series: 'chronik_broker_leaders_elected_total{cluster="moving"}', values: 0+5x60 }
      - { series: 'chronik_controller_reassignments{cluster="moving"}', values: 1x60 }
    alert_rule_test:
      - { alertname: ChronikLeadersUnstable, eval_time: 29m }
      - alertname: ChronikLeadersUnstable
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-broker }
            exp_annotations:
              summary: "Leaders in chronik-broker have kept changing for 30 minutes."
              runbook: docs/runbooks.md#chronikleadersunstable
      - { alertname: ChronikLeadersUnstable, eval_time: 50m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_raft_commit_seconds_bucket{instance="b1", le="0.1"}', values: 0+9x4 36x19 45+9x19 }
      - { series: 'chronik_broker_raft_commit_seconds_bucket{instance="b1", le="2.5"}', values: 0+9x44 }
      - { series: 'chronik_broker_raft_commit_seconds_bucket{instance="b1", le="+Inf"}', values: 0+9x44 }
    alert_rule_test:
      - { alertname: ChronikCommitsSlow, eval_time: 14m }
      - alertname: ChronikCommitsSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Commits on b1 take over 1 s (p99)."
              runbook: docs/runbooks.md#chronikcommitsslow
      - { alertname: ChronikCommitsSlow, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_replicas_missing{instance="b1"}', values: 0x4 2x2 0x29 }
      - { series: 'chronik_broker_replicas_failed{instance="b1"}', values: 0x7 2x16 0x9 }
    alert_rule_test:
      - { alertname: ChronikReplicasNotRunning, eval_time: 9m }
      - alertname: ChronikReplicasNotRunning
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Replicas that do not run on b1: 2."
              runbook: docs/runbooks.md#chronikreplicasnotrunning
      - { alertname: ChronikReplicasNotRunning, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_broker_replicas_incomplete{instance="b1"}', values: 0x4 2x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikReplicasIncomplete, eval_time: 9m }
      - alertname: ChronikReplicasIncomplete
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "Replicas on b1 that may have lost records: 2."
              runbook: docs/runbooks.md#chronikreplicasincomplete
      - { alertname: ChronikReplicasIncomplete, eval_time: 25m }

  # Uneven load is no reason for an alert.
  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_balancer_obstacles{instance="c1", task="heal"}', values: 0x4 1x19 0x9 }
      - { series: 'chronik_controller_balancer_obstacles{instance="c1", task="traffic"}', values: 1x40 }
    alert_rule_test:
      - { alertname: ChronikBalancerBlocked, eval_time: 14m }
      - alertname: ChronikBalancerBlocked
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, task: heal }
            exp_annotations:
              summary: The balancer cannot do its task heal.
              runbook: docs/runbooks.md#chronikbalancerblocked
      - { alertname: ChronikBalancerBlocked, eval_time: 25m }
