# Alerts on processes, controllers and registrations. docs/monitor.md has the set-up.
groups:
  - name: chronik-services
    rules:
      - alert: ChronikServiceDown
        expr: up{job=~"chronik-.+"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          runbook: docs/runbooks.md#chronikservicedown

      - alert: ChronikJobMissing
        expr: |
          absent(up{job="chronik-controller"})
          or absent(up{job="chronik-broker"})
          or absent(up{job="chronik-gateway"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The job {{ $labels.job }} has no targets."
          runbook: docs/runbooks.md#chronikjobmissing

      - alert: ChronikServiceRestarting
        expr: changes(process_start_time_seconds{job=~"chronik-.+"}[30m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in 30 minutes."
          runbook: docs/runbooks.md#chronikservicerestarting

      - alert: ChronikOpenFilesNearLimit
        expr: process_open_fds{job=~"chronik-.+"} / process_max_fds > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of its limit of open files."
          runbook: docs/runbooks.md#chronikopenfilesnearlimit

      # Requests that time out let others through, so a stalled pool shows as a saw tooth.
      - alert: ChronikMemoryPoolStalled
        expr: max_over_time(chronik_memory_pool_stalled_seconds[2m]) > 10
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "Work waits without progress for the memory pool {{ $labels.pool }} of {{ $labels.instance }}."
          runbook: docs/runbooks.md#chronikmemorypoolstalled

      - alert: ChronikMemoryOverBudget
        expr: process_resident_memory_bytes{job=~"chronik-.+"} / chronik_memory_budget_bytes > 1.25
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 1.25 times its memory budget."
          runbook: docs/runbooks.md#chronikmemoryoverbudget

      - alert: ChronikNoControllerLeader
        expr: count by (cluster) (up{job="chronik-controller"}) unless on (cluster) chronik_controller_is_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No controller is leader."
          runbook: docs/runbooks.md#chroniknocontrollerleader

      - alert: ChronikControllerLagging
        expr: chronik_controller_raft_follower_lag_seconds > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Controller {{ $labels.peer }} is over 10 s behind its leader."
          runbook: docs/runbooks.md#chronikcontrollerlagging

      # Only the leader's view counts: a controller that is cut off has old values.
      - alert: ChronikBrokerFenced
        expr: |
          max by (cluster) (
            chronik_controller_brokers{state="fenced"} and on (cluster, instance) chronik_controller_is_leader == 1
          ) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Fenced brokers: {{ $value }}."
          runbook: docs/runbooks.md#chronikbrokerfenced

      - alert: ChronikNoGateway
        expr: |
          max by (cluster) (
            chronik_controller_gateways and on (cluster, instance) chronik_controller_is_leader == 1
          ) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No gateway is registered."
          runbook: docs/runbooks.md#chroniknogateway

      - alert: ChronikGatewayCutOff
        expr: chronik_gateway_image_age_seconds > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no contact with the controllers."
          runbook: docs/runbooks.md#chronikgatewaycutoff
