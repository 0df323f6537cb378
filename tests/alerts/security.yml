# For `promtool test rules`: each alert is quiet, fires, and clears. `1x9` stands for ten samples of 1.
rule_files: [../../deploy/monitoring/alerts/security.yml]
tests:
  - interval: 1m
    input_series:
      - series: 'chronik_tls_certificate_expiry_timestamp_seconds{instance="g1", port="outside"}'
        values: 1209870x24 31536000x9
    alert_rule_test:
      - { alertname: ChronikCertificateExpiring, eval_time: 9m }
      - alertname: ChronikCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1, port: outside }
            exp_annotations:
              summary: "The certificate of g1 (outside) has under 14 days left."
              runbook: docs/runbooks.md#chronikcertificateexpiring
      - { alertname: ChronikCertificateExpiring, eval_time: 25m }

  - interval: 1m
    input_series:
      - series: 'chronik_tls_certificate_expiry_timestamp_seconds{instance="g1", port="outside"}'
        values: 86670x24 31536000x9
    alert_rule_test:
      - { alertname: ChronikCertificateLastDay, eval_time: 5m }
      - alertname: ChronikCertificateLastDay
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, instance: g1, port: outside }
            exp_annotations:
              summary: "The certificate of g1 (outside) has under a day left."
              runbook: docs/runbooks.md#chronikcertificatelastday
      - { alertname: ChronikCertificateLastDay, eval_time: 25m }

  - interval: 1m
    input_series:
      - series: 'chronik_tls_ca_expiry_timestamp_seconds{instance="g1", port="outside"}'
        values: 5184270x24 31536000x9
    alert_rule_test:
      - { alertname: ChronikCaExpiring, eval_time: 9m }
      - alertname: ChronikCaExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, port: outside }
            exp_annotations:
              summary: "A CA that outside trusts has under 60 days left."
              runbook: docs/runbooks.md#chronikcaexpiring
      - { alertname: ChronikCaExpiring, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_tls_files_refused{instance="g1", port="outside"}', values: 0x4 1x19 0x9 }
    alert_rule_test:
      - { alertname: ChronikTlsFilesRefused, eval_time: 9m }
      - alertname: ChronikTlsFilesRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1, port: outside }
            exp_annotations:
              summary: "g1 cannot use its new TLS files (outside)."
              runbook: docs/runbooks.md#chroniktlsfilesrefused
      - { alertname: ChronikTlsFilesRefused, eval_time: 25m }

  - interval: 1m
    input_series:
      - series: 'chronik_tls_handshake_failures_total{instance="g1", port="outside", reason="expired"}'
        values: 0x4 600+600x19 12000x29
      - series: 'chronik_tls_handshake_failures_total{instance="g1", port="outside", reason="closed"}'
        values: 0+600x40
    alert_rule_test:
      - { alertname: ChronikTlsHandshakesFailing, eval_time: 14m }
      - alertname: ChronikTlsHandshakesFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1, port: outside, reason: expired }
            exp_annotations:
              summary: "TLS handshakes fail on g1 (outside): expired."
              runbook: docs/runbooks.md#chroniktlshandshakesfailing
      - { alertname: ChronikTlsHandshakesFailing, eval_time: 35m }

  - interval: 1m
    input_series:
      - series: 'chronik_gateway_logins_total{instance="g1", job="chronik-gateway", outcome="denied"}'
        values: 0x4 600+600x19 12000x29
      - { series: 'chronik_controller_rest_requests_total{instance="c1", result="allowed"}', values: 0+600x40 }
    alert_rule_test:
      - { alertname: ChronikLoginsFailing, eval_time: 14m }
      - alertname: ChronikLoginsFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: chronik-gateway }
            exp_annotations:
              summary: "Logins keep failing in chronik-gateway."
              runbook: docs/runbooks.md#chronikloginsfailing
      - { alertname: ChronikLoginsFailing, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'chronik_oauth_keys_age_seconds{instance="g1"}', values: 0+60x24 0x9 }
    alert_rule_test:
      - { alertname: ChronikOauthKeysOutdated, eval_time: 16m }
      - alertname: ChronikOauthKeysOutdated
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: "g1 cannot read the identity provider's keys."
              runbook: docs/runbooks.md#chronikoauthkeysoutdated
      - { alertname: ChronikOauthKeysOutdated, eval_time: 25m }

  - interval: 1m
    input_series:
      - series: 'chronik_gateway_acl_denied_total{instance="g1", api="Produce", mode="enforce"}'
        values: 0x4 600+600x19 12000x29
      - { series: 'chronik_gateway_acl_denied_total{instance="g1", api="Fetch", mode="log"}', values: 0+600x40 }
    alert_rule_test:
      - { alertname: ChronikAclDenials, eval_time: 14m }
      - alertname: ChronikAclDenials
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, api: Produce }
            exp_annotations:
              summary: "ACLs keep denying Produce requests."
              runbook: docs/runbooks.md#chronikacldenials
      - { alertname: ChronikAclDenials, eval_time: 35m }

  - interval: 1m
    input_series:
      - { series: 'chronik_tls_refused_calls_total{instance="b1"}', values: 0x4 1x30 }
    alert_rule_test:
      - { alertname: ChronikServiceCallsRefused, eval_time: 4m }
      - alertname: ChronikServiceCallsRefused
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "b1 refused a call that the caller's role may not make."
              runbook: docs/runbooks.md#chronikservicecallsrefused
      - { alertname: ChronikServiceCallsRefused, eval_time: 25m }

  - interval: 1m
    input_series:
      - { series: 'chronik_gateway_audit_lines_lost_total{instance="g1"}', values: 0x4 1x30 }
    alert_rule_test:
      - { alertname: ChronikAuditLinesLost, eval_time: 4m }
      - alertname: ChronikAuditLinesLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: "g1 lost lines of its audit log."
              runbook: docs/runbooks.md#chronikauditlineslost
      - { alertname: ChronikAuditLinesLost, eval_time: 25m }
