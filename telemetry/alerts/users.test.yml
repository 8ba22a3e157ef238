# promtool test rules users.test.yml
rule_files: [kai.rules.yml]
evaluation_interval: 1m
tests:
  - name: a user who is refused for several causes on several nodes opens one alert, which names it
    interval: 1m
    input_series:
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="user_storage"}', values: '0x9 5+5x10 55x30'}
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="user_requests"}', values: '0x9 5+5x10 55x30'}
      - {series: 'kai_refusals_total{job="kai",instance="b",cause="access_denied"}', values: '7x9 8+1x10 18x30'}
      - series: 'kai_user_refusals_total{job="kai",instance="a",user="<b>{{shop}}",cause="user_storage"}'
        values: '_x10 5+5x10 55x30'
      - series: 'kai_user_refusals_total{job="kai",instance="a",user="<b>{{shop}}",cause="user_requests"}'
        values: '_x10 5+5x10 55x30'
      - series: 'kai_user_refusals_total{job="kai",instance="b",user="<b>{{shop}}",cause="access_denied"}'
        values: '_x10 1+1x10 11x30'
      - {series: 'kai_user_refusals_total{job="kai",instance="b",user="cart",cause="access_denied"}', values: '7x50'}
    alert_rule_test:
      - {eval_time: 9m, alertname: KaiUserRefused, exp_alerts: []}
      - eval_time: 10m
        alertname: KaiUserRefused
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, user: '<b>{{shop}}'}
            exp_annotations:
              summary: 'kai: requests of user <b>{{shop}} are being refused'
              runbook: >-
                The Users dashboard and kai doctor show the causes. For user_storage, user_requests and
                user_connections, reduce the user's consumption or raise its limit in KAI_AUTH_FILE. For the others,
                the nodes' logs name the fix. Clients that use noreply or ignore errors do not notice refusals.
      - {eval_time: 40m, alertname: KaiUserRefused, exp_alerts: []}
    promql_expr_test:
      - expr: &ever group by (alertname, user, cause) (last_over_time(ALERTS[1h]))
        eval_time: 50m
        exp_samples: [{labels: '{alertname="KaiUserRefused",user="<b>{{shop}}"}', value: 1}]
  - name: a user's first and only refusal counts, although its series never increases and ends with a restart
    interval: 1m
    input_series:
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="too_large"}', values: '0x9 1 1 1 0x40'}
      - series: 'kai_user_refusals_total{job="kai",instance="a",user="shop",cause="too_large"}'
        values: '_x10 1 1 1 stale'
    promql_expr_test:
      - {expr: *ever, eval_time: 50m, exp_samples: [{labels: '{alertname="KaiUserRefused",user="shop"}', value: 1}]}
  - name: old refusals do not alert when scraping starts, after a gap in it, or when the node restarts
    interval: 1m
    input_series:
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="too_large"}', values: '9x9 stale _x19 9x9 0x10'}
      - series: 'kai_user_refusals_total{job="kai",instance="a",user="shop",cause="too_large"}'
        values: '9x9 stale _x19 9x9 stale'
    promql_expr_test:
      - {expr: *ever, eval_time: 50m, exp_samples: []}
  - name: refusals that no user causes open the general alert, also beside a user's own
    interval: 1m
    input_series:
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="overloaded"}', values: '0x9 1+1x10'}
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="noreply_failed"}', values: '0x9 1+1x10'}
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="shutting_down"}', values: '0x9 1+1x10'}
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="unauthenticated"}', values: '3x9 4+1x10'}
      - {series: 'kai_refusals_total{job="kai",instance="a",cause="user_requests"}', values: '0+1x20'}
      - series: 'kai_user_refusals_total{job="kai",instance="a",user="cart",cause="overloaded"}'
        values: &rising '_x10 1+1x10'
      - {series: 'kai_user_refusals_total{job="kai",instance="a",user="cart",cause="noreply_failed"}', values: *rising}
      - {series: 'kai_user_refusals_total{job="kai",instance="a",user="cart",cause="shutting_down"}', values: *rising}
      - {series: 'kai_user_refusals_total{job="kai",instance="a",user="shop",cause="unauthenticated"}', values: '3x20'}
      - {series: 'kai_user_refusals_total{job="kai",instance="a",user="shop",cause="user_requests"}', values: '0+1x20'}
    promql_expr_test:
      - expr: *ever
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KaiRequestsRefused",cause="overloaded"}', value: 1}
          - {labels: '{alertname="KaiRequestsRefused",cause="noreply_failed"}', value: 1}
          - {labels: '{alertname="KaiRequestsRefused",cause="shutting_down"}', value: 1}
          - {labels: '{alertname="KaiRequestsRefused",cause="unauthenticated"}', value: 1}
          - {labels: '{alertname="KaiUserRefused",user="shop"}', value: 1}
  - name: every node reports the cluster's stored bytes; one user nears its limit, which is then raised
    interval: 1m
    input_series:
      - {series: 'kai_user_stored_bytes{job="kai",instance="a",user="shop"}', values: '890x9 920x30'}
      - {series: 'kai_user_stored_bytes{job="kai",instance="b",user="shop"}', values: '890x9 910x30'}
      - {series: 'kai_user_limit{job="kai",instance="a",user="shop",limit="storage"}', values: '1000x19 2000x20'}
      - {series: 'kai_user_limit{job="kai",instance="b",user="shop",limit="storage"}', values: '1000x21 2000x18'}
      - {series: 'kai_user_limit{job="kai",instance="a",user="shop",limit="requests"}', values: '10x40'}
      - {series: 'kai_user_stored_bytes{job="kai",instance="a",user="cart"}', values: '600x11 950 600x28'}
      - {series: 'kai_user_stored_bytes{job="kai",instance="b",user="cart"}', values: '600x40'}
      - {series: 'kai_user_limit{job="kai",instance="a",user="cart",limit="storage"}', values: '1000x40'}
      - {series: 'kai_user_limit{job="kai",instance="b",user="cart",limit="storage"}', values: '1000x40'}
    alert_rule_test:
      - {eval_time: 12m, alertname: KaiUserStorageNearlyFull, exp_alerts: []}
      - eval_time: 15m
        alertname: KaiUserStorageNearlyFull
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, user: shop}
            exp_annotations:
              summary: 'kai: user shop stores 92% of its limit'
              runbook: >-
                At the limit, the user's writes that add bytes are refused. Delete keys (kai usage shows the bytes by
                prefix), or raise the limit in KAI_AUTH_FILE on every node; no restart is needed.
      - {eval_time: 25m, alertname: KaiUserStorageNearlyFull, exp_alerts: []}
