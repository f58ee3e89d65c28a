# promtool test rules alerts.test.yml
# The CLI's outage tests also run these rules, on the metrics of real clients.
# Each case runs at scrape intervals of 60 and 15 s.
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - name: an outage alerts until it ends
    interval: 1m
    input_series:
      - {series: 'redquorum_node_up{node="a"}', values: 1x9 0x9}
      - {series: 'redquorum_node_votes{node="a"}', values: 1x9 0x9}
      - {series: 'redquorum_node_up{node="b"}', values: 1x9 0x4 1x4}
      - {series: 'redquorum_node_votes{node="b"}', values: 1x9 0x4 1x4}
      - {series: 'redquorum_node_up{node="c"}', values: 1x19}
      - {series: 'redquorum_node_votes{node="c"}', values: 1x19}
      - {series: 'redquorum_acquires_total{outcome="no_quorum"}', values: _x10 1x9}
      - {series: 'redquorum_locks_lost_total{reason="expired"}', values: 1x9 2x9}
      - {series: 'redquorum_node_too_young_total{node="a"}', values: _x10 1x9}
      - {series: 'redquorum_pending_cleanups', values: 3x14 0x4}
    promql_expr_test: &outage
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeDown"}', value: 2}
          - {labels: '{alertname="RedquorumMajorityDown"}', value: 1}
          - {labels: '{alertname="RedquorumAcquireFailed"}', value: 1}
          - {labels: '{alertname="RedquorumLockLost"}', value: 1}
          - {labels: '{alertname="RedquorumNodeLostData"}', value: 1}
          - {labels: '{alertname="RedquorumCleanupsPending"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeDown"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'redquorum_node_up{node="a"}', values: 1x39 0x39}
      - {series: 'redquorum_node_votes{node="a"}', values: 1x39 0x39}
      - {series: 'redquorum_node_up{node="b"}', values: 1x39 0x19 1x19}
      - {series: 'redquorum_node_votes{node="b"}', values: 1x39 0x19 1x19}
      - {series: 'redquorum_node_up{node="c"}', values: 1x79}
      - {series: 'redquorum_node_votes{node="c"}', values: 1x79}
      - {series: 'redquorum_acquires_total{outcome="no_quorum"}', values: _x40 1x39}
      - {series: 'redquorum_locks_lost_total{reason="expired"}', values: 1x39 2x39}
      - {series: 'redquorum_node_too_young_total{node="a"}', values: _x40 1x39}
      - {series: 'redquorum_pending_cleanups', values: 3x59 0x19}
    promql_expr_test: *outage

  - name: a node that keeps stalling alerts, a short spell does not
    interval: 1m
    input_series:
      - {series: redquorum_node_votes, values: 1x139}
      - {series: 'redquorum_node_erratic{node="sick", instance="busy"}', values: 0x1 1x5 0x3}
      - {series: 'redquorum_node_erratic{node="sick", instance="quiet"}', values: 0x11}
      - {series: 'redquorum_node_erratic{node="brief", instance="busy"}', values: 0x3 1x1 0x5}
    promql_expr_test: &erratic
      - expr: count by (alertname, node, severity) (max_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeErratic", node="sick", severity="warning"}', value: 1}
      - expr: ALERTS
        eval_time: 9m
        exp_samples: []
  - interval: 15s
    input_series:
      - {series: redquorum_node_votes, values: 1x139}
      - {series: 'redquorum_node_erratic{node="sick", instance="busy"}', values: 0x7 1x23 0x15}
      - {series: 'redquorum_node_erratic{node="sick", instance="quiet"}', values: 0x47}
      - {series: 'redquorum_node_erratic{node="brief", instance="busy"}', values: 0x15 1x7 0x23}
    promql_expr_test: *erratic

  - name: lasting overload alerts, a burst or an outage does not
    interval: 1m
    input_series:
      - {series: 'redquorum_backlog{instance="burst"}', values: 0x2 900 0x9}
      - {series: 'redquorum_backlog{instance="cancels"}', values: 0x2 900x9}
      - {series: 'redquorum_backlog{instance="outage"}', values: 0x2 900x9}
      - {series: 'redquorum_node_votes{instance="outage"}', values: 1x2 0x9}
      - {series: 'redquorum_acquires_total{instance="fails", outcome="overloaded"}', values: 0+50x12}
    promql_expr_test: &overload
      - expr: count by (instance) (ALERTS{alertname="RedquorumOverloaded", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{instance="cancels"}', value: 1}
          - {labels: '{instance="fails"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'redquorum_backlog{instance="burst"}', values: 0x11 900x3 0x39}
      - {series: 'redquorum_backlog{instance="cancels"}', values: 0x11 900x39}
      - {series: 'redquorum_backlog{instance="outage"}', values: 0x11 900x39}
      - {series: 'redquorum_node_votes{instance="outage"}', values: 1x11 0x39}
      - {series: 'redquorum_acquires_total{instance="fails", outcome="overloaded"}', values: 0+12x48}
    promql_expr_test: *overload

  - name: replaced nodes stop alerting
    interval: 1m
    input_series:
      - {series: 'redquorum_node_up{node="old"}', values: 0x19}
      - {series: 'redquorum_node_votes{node="old"}', values: 0x19}
      - {series: 'redquorum_node_listed{node="old"}', values: 1x9 0x9}
      - {series: 'redquorum_node_up{node="new"}', values: 1x19}
      - {series: 'redquorum_node_votes{node="new"}', values: 1x19}
      - {series: 'redquorum_node_listed{node="new"}', values: 1x19}
    promql_expr_test: &replaced
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{}', value: 2}
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
  - interval: 15s
    input_series:
      - {series: 'redquorum_node_up{node="old"}', values: 0x79}
      - {series: 'redquorum_node_votes{node="old"}', values: 0x79}
      - {series: 'redquorum_node_listed{node="old"}', values: 1x39 0x39}
      - {series: 'redquorum_node_up{node="new"}', values: 1x79}
      - {series: 'redquorum_node_votes{node="new"}', values: 1x79}
      - {series: 'redquorum_node_listed{node="new"}', values: 1x79}
    promql_expr_test: *replaced

  - name: a restarted process loses another lock
    interval: 1m
    input_series:
      - {series: redquorum_node_votes, values: 1x139}
      - {series: 'redquorum_locks_lost_total{reason="expired"}', values: 0x4 1x4 stale 0x19 1x4}
    promql_expr_test: &restarted
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 33m
        exp_samples:
          - {labels: '{}', value: 1}
  - interval: 15s
    input_series:
      - {series: redquorum_node_votes, values: 1x139}
      - {series: 'redquorum_locks_lost_total{reason="expired"}', values: 0x19 1x19 stale _x3 0x79 1x19}
    promql_expr_test: *restarted

  - name: forbidden keys alert, unless other locks are granted
    interval: 1m
    input_series:
      - {series: 'redquorum_acquires_total{job="all", outcome="no_quorum"}', values: 0+4x9}
      - {series: 'redquorum_acquires_total{job="some", outcome="no_quorum"}', values: 0+4x9}
      - {series: 'redquorum_acquires_total{job="some", outcome="held"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="all", outcome="refused"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="some", outcome="refused"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="some", outcome="granted"}', values: 0+4x9}
    promql_expr_test: &forbidden
      - expr: count by (alertname, job) (ALERTS{alertname!="RedquorumAcquireFailed", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RedquorumNoQuorum", job="all"}', value: 1}
          - {labels: '{alertname="RedquorumNodeNotVoting", job="all"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'redquorum_acquires_total{job="all", outcome="no_quorum"}', values: 0+1x36}
      - {series: 'redquorum_acquires_total{job="some", outcome="no_quorum"}', values: 0+1x36}
      - {series: 'redquorum_acquires_total{job="some", outcome="held"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="all", outcome="refused"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="some", outcome="refused"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="some", outcome="granted"}', values: 0+1x36}
    promql_expr_test: *forbidden

  - name: unknown errors of acquires alert, unless other locks are granted
    interval: 1m
    input_series:
      - {series: 'redquorum_node_answers_total{job="all", outcome="unknown", operation="set"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="some", outcome="unknown", operation="set"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="some", outcome="granted"}', values: 0+4x9}
      - {series: 'redquorum_node_answers_total{job="standby", outcome="unknown", operation="queue"}', values: 0+4x9}
    promql_expr_test: &unknown
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RedquorumNodeNotVoting", job="all"}', value: 1}
  - interval: 15s
    input_series:
      - {series: 'redquorum_node_answers_total{job="all", outcome="unknown", operation="set"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="some", outcome="unknown", operation="set"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="some", outcome="granted"}', values: 0+1x36}
      - {series: 'redquorum_node_answers_total{job="standby", outcome="unknown", operation="queue"}', values: 0+1x36}
    promql_expr_test: *unknown

  - name: a failover of just over a minute does not alert
    interval: 1m
    input_series:
      - {series: redquorum_node_votes, values: 1x2 0x1 1x4}
    promql_expr_test: &failover
      - expr: last_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 9m
        exp_samples: []
  - interval: 15s
    input_series:
      - {series: redquorum_node_votes, values: 1x11 0x4 1x19}
    promql_expr_test: *failover

  - name: missing metrics alert until a client reports
    interval: 1m
    input_series:
      - {series: redquorum_node_votes, values: 1x4 stale _x14 1x4}
    promql_expr_test: &missing
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="RedquorumNoMetrics"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 21m
        exp_samples: []
  - interval: 15s
    input_series:
      - {series: redquorum_node_votes, values: 1x19 stale _x59 1x19}
    promql_expr_test: *missing
  - name: so does a process that has closed its only client
    interval: 1m
    input_series:
      - {series: redquorum_node_votes, values: 1x4 0x14 1x4}
      - {series: redquorum_node_listed, values: 1x4 0x14 1x4}
    promql_expr_test: *missing
  - name: a lasting hazard alerts from the first scrape until its cure, and a passing one never
    interval: 1m
    input_series:
      - {series: 'redquorum_lasting_hazards{hazard="eviction"}', values: 1x9 0x4}
      - {series: 'redquorum_lasting_hazards{hazard="too-many-replicas"}', values: 0 1x2 0x10}
      - {series: 'redquorum_hazards_total{hazard="other-lists"}', values: 0+1x14}
    promql_expr_test: &hazard
      - expr: count by (hazard) (last_over_time(ALERTS{alertname="RedquorumUnsafeSetup", alertstate="firing"}[1h]))
        eval_time: 9m
        exp_samples:
          - {labels: '{hazard="eviction"}', value: 1}
      - expr: ALERTS{alertname="RedquorumUnsafeSetup"}
        eval_time: 11m
        exp_samples: []
  - name: a lasting hazard alerts from the first scrape until its cure, and a passing one never, at 15 s
    interval: 15s
    input_series:
      - {series: 'redquorum_lasting_hazards{hazard="eviction"}', values: 1x39 0x19}
      - {series: 'redquorum_lasting_hazards{hazard="too-many-replicas"}', values: 0x3 1x11 0x43}
      - {series: 'redquorum_hazards_total{hazard="other-lists"}', values: 0+1x59}
    promql_expr_test: *hazard
