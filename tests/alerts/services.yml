# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/services.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="chronik-broker", instance="b1"}', values: 1x4 0x19 1x9 }
      - { series: 'up{job="other"}', values: 0x40 }
    alert_rule_test:
      - { alertname: ChronikServiceDown, eval_time: 6m }
      - alertname: ChronikServiceDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-broker, instance: b1 }
            exp_annotations:
              summary: "b1 cannot be scraped."
              runbook: docs/runbooks.md#chronikservicedown
      - { alertname: ChronikServiceDown, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'up{job="chronik-controller"}', values: 1x40 }
      - { series: 'up{job="chronik-gateway"}', values: 1x40 }
      - { series: 'up{job="chronik-broker"}', values: 1x4 stale _x19 1x9 }
    alert_rule_test:
      - { alertname: ChronikJobMissing, eval_time: 9m }
      - alertname: ChronikJobMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-broker }
            exp_annotations:
              summary: "The job chronik-broker has no targets."
              runbook: docs/runbooks.md#chronikjobmissing
      - { alertname: ChronikJobMissing, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="chronik-broker", instance="b1"}', values: 0+60x4 240x40 }
    alert_rule_test:
      - { alertname: ChronikServiceRestarting, eval_time: 3m }
      - alertname: ChronikServiceRestarting
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-broker, instance: b1 }
            exp_annotations:
              summary: "b1 restarted 4 times in 30 minutes."
              runbook: docs/runbooks.md#chronikservicerestarting
      - { alertname: ChronikServiceRestarting, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'process_open_fds{job="chronik-broker", instance="b1"}', values: 800x4 950x19 800x9 }
      - { series: 'process_max_fds{job="chronik-broker", instance="b1"}', values: 1000x40 }
    alert_rule_test:
      - { alertname: ChronikOpenFilesNearLimit, eval_time: 9m }
      - alertname: ChronikOpenFilesNearLimit
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-broker, instance: b1 }
            exp_annotations:
              summary: "b1 uses over 90% of its limit of open files."
              runbook: docs/runbooks.md#chronikopenfilesnearlimit
      - { alertname: ChronikOpenFilesNearLimit, eval_time: 25m }

  # One short stall and a full pool that moves are quiet. Stalls that timeouts interrupt are not.
  - interval: 1m
    input_series:
      - { series: 'chronik_memory_pool_stalled_seconds{instance="b1", pool="log"}', values: 0x4 25 0 25 0 25 0x20 }
      - { series: 'chronik_memory_pool_stalled_seconds{instance="b1", pool="fetch"}', values: 0x4 25 0x24 }
      - { series: 'chronik_memory_pool_stalled_seconds{instance="g1", pool="queued"}', values: 2x30 }
    alert_rule_test:
      - { alertname: ChronikMemoryPoolStalled, eval_time: 7m }
      - alertname: ChronikMemoryPoolStalled
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1, pool: log }
            exp_annotations:
              summary: "Work waits without progress for the memory pool log of b1."
              runbook: docs/runbooks.md#chronikmemorypoolstalled
      - { alertname: ChronikMemoryPoolStalled, eval_time: 12m }

  - interval: 1m
    input_series:
      - { series: 'process_resident_memory_bytes{job="chronik-gateway", instance="g1"}', values: 125x4 126x19 90x9 }
      - { series: 'chronik_memory_budget_bytes{job="chronik-gateway", instance="g1"}', values: 100x40 }
    alert_rule_test:
      - { alertname: ChronikMemoryOverBudget, eval_time: 6m }
      - alertname: ChronikMemoryOverBudget
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-gateway, instance: g1 }
            exp_annotations:
              summary: "g1 uses over 1.25 times its memory budget."
              runbook: docs/runbooks.md#chronikmemoryoverbudget
      - { alertname: ChronikMemoryOverBudget, eval_time: 25m }

  # All controllers of one cluster are down. Another cluster's leader does not hide that.
  - interval: 1m
    input_series:
      - { series: 'up{job="chronik-controller", cluster="a"}', values: 1x4 0x19 1x9 }
      - { series: 'chronik_controller_is_leader{cluster="a"}', values: 1x4 stale _x19 1x9 }
      - { series: 'chronik_controller_is_leader{cluster="b"}', values: 1x40 }
    alert_rule_test:
      - { alertname: ChronikNoControllerLeader, eval_time: 5m }
      - alertname: ChronikNoControllerLeader
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: "No controller is leader."
              runbook: docs/runbooks.md#chroniknocontrollerleader
      - { alertname: ChronikNoControllerLeader, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_raft_follower_lag_seconds{instance="c1", peer="2"}', values: 1x4 60x19 1x9 }
    alert_rule_test:
      - { alertname: ChronikControllerLagging, eval_time: 9m }
      - alertname: ChronikControllerLagging
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: c1, peer: 2 }
            exp_annotations:
              summary: "Controller 2 is over 10 s behind its leader."
              runbook: docs/runbooks.md#chronikcontrollerlagging
      - { alertname: ChronikControllerLagging, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_brokers{instance="c1", state="fenced"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikBrokerFenced, eval_time: 6m }
      - alertname: ChronikBrokerFenced
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Fenced brokers: 1."
              runbook: docs/runbooks.md#chronikbrokerfenced
      - { alertname: ChronikBrokerFenced, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_controller_is_leader{instance="c1"}', values: 1x40 }
      - { series: 'chronik_controller_gateways{instance="c1"}', values: 2x4 0x19 2x9 }
    alert_rule_test:
      - { alertname: ChronikNoGateway, eval_time: 5m }
      - alertname: ChronikNoGateway
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "No gateway is registered."
              runbook: docs/runbooks.md#chroniknogateway
      - { alertname: ChronikNoGateway, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_gateway_image_age_seconds{instance="g1"}', values: 0x4 60x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikGatewayCutOff, eval_time: 6m }
      - alertname: ChronikGatewayCutOff
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: "g1 has no contact with the controllers."
              runbook: docs/runbooks.md#chronikgatewaycutoff
      - { alertname: ChronikGatewayCutOff, eval_time: 25m }
