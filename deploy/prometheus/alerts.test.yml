# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'redquorum_node_up{node="a"}', values: 1x9 0x9}
      - {series: 'redquorum_node_up{node="b"}', values: 1x9 0x4 1x4}
      - {series: 'redquorum_node_up{node="c"}', values: 1x19}
      - {series: 'redquorum_acquires_total{outcome="no_quorum"}', values: _x10 1x9}
      - {series: 'redquorum_locks_lost_total{reason="expired"}', values: 1x9 2x9}
      - {series: 'redquorum_node_too_young_total{node="a"}', values: _x10 1x9}
      - {series: 'redquorum_pending_cleanups', values: 3x14 0x4}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeDown"}', value: 2}
          - {labels: '{alertname="RedquorumMajorityDown"}', value: 1}
          - {labels: '{alertname="RedquorumNoQuorum"}', value: 1}
          - {labels: '{alertname="RedquorumLockLost"}', value: 1}
          - {labels: '{alertname="RedquorumNodeLostData"}', value: 1}
          - {labels: '{alertname="RedquorumCleanupsPending"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeDown"}', value: 1}
