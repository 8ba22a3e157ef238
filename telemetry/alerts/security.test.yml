# promtool test rules security.test.yml
rule_files: [kai.rules.yml]
evaluation_interval: 1m
tests:
  - name: lasting authentication failures alert; a single burst does not
    interval: 1m
    input_series:
      - {series: 'kai_client_auth_failures_total{job="kai",instance="a"}', values: '0+3x30 90x30'}
      - {series: 'kai_admin_auth_failures_total{job="tokens",instance="c"}', values: '0+3x30 90x30'}
      - {series: 'kai_client_auth_failures_total{job="burst",instance="b"}', values: '0x5 9x55'}
    alert_rule_test:
      - {eval_time: 9m, alertname: KaiAuthenticationFails, exp_alerts: []}
      - eval_time: 18m
        alertname: KaiAuthenticationFails
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai}
            exp_annotations:
              summary: 'kai: callers keep sending a wrong password or token'
              runbook: &credentials >-
                A caller has an outdated credential, or someone is guessing. The nodes' logs name the port and the
                source. After a rotation, check that every node has the same KAI_AUTH_FILE and the same admin and read
                tokens.
          - exp_labels: {severity: ticket, job: tokens}
            exp_annotations:
              summary: 'tokens: callers keep sending a wrong password or token'
              runbook: *credentials
      - {eval_time: 40m, alertname: KaiAuthenticationFails, exp_alerts: []}
  - name: lasting handshake failures alert; a single burst does not
    interval: 1m
    input_series:
      - {series: 'kai_client_tls_handshake_failures_total{job="kai",instance="a"}', values: '0+3x30 90x30'}
      - {series: 'kai_client_tls_handshake_failures_total{job="burst",instance="b"}', values: '0x5 9x55'}
    alert_rule_test:
      - {eval_time: 9m, alertname: KaiClientHandshakesFail, exp_alerts: []}
      - eval_time: 18m
        alertname: KaiClientHandshakesFail
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai}
            exp_annotations:
              summary: 'kai: TLS handshakes with clients keep failing'
              runbook: >-
                The nodes' logs give the reason. Check that clients trust the authority of KAI_TLS_CERT_FILE, that it
                names the host they connect to, and that their own certificates are valid.
      - {eval_time: 40m, alertname: KaiClientHandshakesFail, exp_alerts: []}
  - name: refused handshakes or gossip alert; a single burst does not
    interval: 1m
    input_series:
      - {series: 'kai_peer_handshakes_refused_total{job="kai",instance="a"}', values: '0+3x30 90x30'}
      - {series: 'kai_gossip_refused_total{job="kai",instance="a"}', values: '0+3x30 90x30'}
      - {series: 'kai_peer_handshakes_refused_total{job="kai",instance="b"}', values: '0x60'}
      - {series: 'kai_gossip_refused_total{job="kai",instance="b"}', values: '0+3x30 90x30'}
      - {series: 'kai_gossip_refused_total{job="kai",instance="c"}', values: '0x5 9x55'}
    alert_rule_test:
      - eval_time: 18m
        alertname: KaiClusterCredentialRefused
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, instance: a}
            exp_annotations:
              summary: 'a keeps refusing peer connections or gossip'
              runbook: >-
                The node's log names the sender. If it belongs to this cluster, compare KAI_CLUSTER_SECRET, the
                certificates and KAI_CLUSTER_TLS_MODE on both; a step of a rotation may have been skipped. Otherwise
                block it from the peer and gossip ports.
          - exp_labels: {severity: ticket, job: kai, instance: b}
            exp_annotations:
              summary: 'b keeps refusing peer connections or gossip'
              runbook: >-
                The node's log names the sender. If it belongs to this cluster, compare KAI_CLUSTER_SECRET, the
                certificates and KAI_CLUSTER_TLS_MODE on both; a step of a rotation may have been skipped. Otherwise
                block it from the peer and gossip ports.
      - {eval_time: 40m, alertname: KaiClusterCredentialRefused, exp_alerts: []}
  - name: a file stays broken on one node, and is broken briefly on another
    interval: 1m
    input_series:
      - {series: 'kai_file_reload_failing{job="kai",instance="a",variable="KAI_AUTH_FILE"}', values: '1x20 0x10'}
      - {series: 'kai_file_reload_failing{job="kai",instance="b",variable="KAI_AUTH_FILE"}', values: '0x8 1x2 0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: KaiFileReloadFails
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, instance: a, variable: KAI_AUTH_FILE}
            exp_annotations:
              summary: 'a cannot load KAI_AUTH_FILE'
              runbook: >-
                The node uses the file's previous contents, and would not start again. Its log has the error. Repair the
                file; the node reloads it without a restart.
      - {eval_time: 25m, alertname: KaiFileReloadFails, exp_alerts: []}
  - name: a certificate has two days and two hours left on one node, and is then renewed
    interval: 1m
    input_series:
      - series: 'kai_certificate_expiry_timestamp_seconds{job="kai",instance="a",variable="KAI_TLS_CERT_FILE"}'
        values: '180000x180 9000000x20'
      - series: 'kai_certificate_expiry_timestamp_seconds{job="kai",instance="b",variable="KAI_TLS_CERT_FILE"}'
        values: '9000000x200'
    alert_rule_test:
      - eval_time: 90m
        alertname: KaiCertificateExpiresSoon
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, variable: KAI_TLS_CERT_FILE}
            exp_annotations:
              summary: 'kai: KAI_TLS_CERT_FILE expires within 14 days'
              runbook: >-
                Renew the certificate and replace the file on every node; no restart is needed. If your certificates are
                issued for less than a month, lower the thresholds of this alert and KaiCertificateExpires.
      - {eval_time: 90m, alertname: KaiCertificateExpires, exp_alerts: []}
      - eval_time: 150m
        alertname: KaiCertificateExpires
        exp_alerts:
          - exp_labels: {severity: page, job: kai, variable: KAI_TLS_CERT_FILE}
            exp_annotations:
              summary: 'kai: KAI_TLS_CERT_FILE expires within two days or has expired'
              runbook: >-
                New connections fail once it has expired. Replace the file on every node now; no restart is needed. If
                it was renewed already, check KaiFileReloadFails.
      - {eval_time: 190m, alertname: KaiCertificateExpiresSoon, exp_alerts: []}
      - {eval_time: 190m, alertname: KaiCertificateExpires, exp_alerts: []}
