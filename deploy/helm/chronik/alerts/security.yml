# Alerts on certificates, logins, ACLs and audit logs. docs/monitor.md has the set-up.
groups:
  - name: chronik-security
    rules:
      - alert: ChronikCertificateExpiring
        expr: chronik_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ({{ $labels.port }}) has under 14 days left."
          runbook: docs/runbooks.md#chronikcertificateexpiring

      - alert: ChronikCertificateLastDay
        expr: chronik_tls_certificate_expiry_timestamp_seconds - time() < 86400
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ({{ $labels.port }}) has under a day left."
          runbook: docs/runbooks.md#chronikcertificatelastday

      - alert: ChronikCaExpiring
        expr: min by (cluster, port) (chronik_tls_ca_expiry_timestamp_seconds) - time() < 60 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A CA that {{ $labels.port }} trusts has under 60 days left."
          runbook: docs/runbooks.md#chronikcaexpiring

      - alert: ChronikTlsFilesRefused
        expr: chronik_tls_files_refused == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new TLS files ({{ $labels.port }})."
          runbook: docs/runbooks.md#chroniktlsfilesrefused

      # Health checks of load balancers connect and close.
      - alert: ChronikTlsHandshakesFailing
        expr: rate(chronik_tls_handshake_failures_total{reason!="closed"}[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "TLS handshakes fail on {{ $labels.instance }} ({{ $labels.port }}): {{ $labels.reason }}."
          runbook: docs/runbooks.md#chroniktlshandshakesfailing

      - alert: ChronikLoginsFailing
        expr: |
          sum by (cluster, job) (
            rate(chronik_gateway_logins_total{outcome="denied"}[5m])
            or rate(chronik_gateway_rest_responses_total{status="401"}[5m])
            or rate(chronik_controller_rest_requests_total{result="wrong_login"}[5m])
          ) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Logins keep failing in {{ $labels.job }}."
          runbook: docs/runbooks.md#chronikloginsfailing

      # The keys are read every 5 minutes.
      - alert: ChronikOauthKeysOutdated
        expr: chronik_oauth_keys_age_seconds > 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot read the identity provider's keys."
          runbook: docs/runbooks.md#chronikoauthkeysoutdated

      - alert: ChronikAclDenials
        expr: sum by (cluster, api) (rate(chronik_gateway_acl_denied_total{mode="enforce"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "ACLs keep denying {{ $labels.api }} requests."
          runbook: docs/runbooks.md#chronikacldenials

      - alert: ChronikServiceCallsRefused
        expr: increase(chronik_tls_refused_calls_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refused a call that the caller's role may not make."
          runbook: docs/runbooks.md#chronikservicecallsrefused

      - alert: ChronikAuditLinesLost
        expr: |
          increase(chronik_gateway_audit_lines_lost_total[15m]) > 0
          or increase(chronik_controller_audit_lines_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost lines of its audit log."
          runbook: docs/runbooks.md#chronikauditlineslost
