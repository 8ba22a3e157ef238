# promtool test rules pushed.test.yml
# Metrics that arrive over OTLP have no "up" series and no staleness markers. Their instance is the node's ID.
rule_files: [kai.rules.yml]
evaluation_interval: 1m
tests:
  - name: two clusters push under one job
    interval: 1m
    input_series:
      - {series: 'kai_node_info{job="kai",instance="a",cluster="shop"}', values: '1x20'}
      - {series: 'kai_node_info{job="kai",instance="b",cluster="blog"}', values: '1x20'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 18m,
         exp_samples: [{labels: '{alertname="KaiClustersShareJob"}', value: 1}]}
  - name: a node runs briefly with a mistyped KAI_CLUSTER; the real cluster is upgraded, and later stops
    interval: 1m
    input_series:
      - {series: 'kai_node_info{job="kai",instance="a",cluster="shpo"}', values: '1x2'}
      - {series: 'kai_node_info{job="kai",instance="b",cluster="shop",version="1"}', values: '1x10'}
      - {series: 'kai_node_info{job="kai",instance="b",cluster="shop",version="2"}', values: '_x11 1x19'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
      - {expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})', eval_time: 35m,
         exp_samples: [{labels: '{alertname="KaiAllNodesDown",severity="page"}', value: 1}]}
  - name: node b dies; node c is drained and removed
    interval: 1m
    input_series:
      - {series: 'kai_node_info{job="kai",instance="a",node_id="a",node_name="kai-1"}', values: '1x40'}
      - {series: 'kai_node_info{job="kai",instance="b",node_id="b",node_name="kai-2"}', values: '1x10'}
      - {series: 'kai_node_info{job="kai",instance="c",node_id="c",node_name="kai-3"}', values: '1x10'}
      - {series: 'kai_peer_up{job="kai",instance="a",peer="b"}', values: '1x10 0x29'}
      - {series: 'kai_peer_up{job="kai",instance="a",peer="c"}', values: '1x10'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{instance="c",alertstate="firing"}[40m])', eval_time: 40m, exp_samples: []}
    alert_rule_test:
      - {eval_time: 10m, alertname: KaiNodeDown, exp_alerts: []}
      - {eval_time: 30m, alertname: KaiAllNodesDown, exp_alerts: []}
      - eval_time: 15m
        alertname: KaiNodeDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, instance: b}
            exp_annotations:
              summary: 'kai-2 reports no metrics'
              runbook: >-
                Check the end of the node's log. The default quorum tolerates one missing node. If it cannot be
                restarted, start a node with an empty disk; the partitions move after KAI_REPLACE_AFTER.
      - eval_time: 30m
        alertname: KaiPeerLinkDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: kai, instance: a, peer: b}
            exp_annotations:
              summary: 'kai-1 cannot reach node kai-2'
              runbook: >-
                If that node is running, either port 11212 is blocked between the two or one rejects the other. Both
                log the reason.
  - name: a scraped node returns at another address, and another program in its job stays up after the node has gone
    interval: 1m
    input_series:
      - {series: 'kai_node_info{job="kai",instance="old",node_id="a"}', values: '1x5 stale'}
      - {series: 'kai_node_info{job="kai",instance="new",node_id="a"}', values: '_x6 1x14 stale'}
      - {series: 'kai_node_info{job="kai",instance="other",node_id="b"}', values: '1x20 stale'}
      - {series: 'kai_peer_up{job="kai",instance="other",peer="a"}', values: '1x20 stale'}
      - {series: 'up{job="kai",instance="proxy"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 15m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{severity="page",alertstate="firing"})', eval_time: 22m,
         exp_samples: [{labels: '{alertname="KaiAllNodesDown"}', value: 1}]}
