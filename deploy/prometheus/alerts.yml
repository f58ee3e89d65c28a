# Counters start at zero, but their first event may precede the first scrape, and increase() misses that. Their `unless`
# terms catch it. Nodes that a reconfiguration removed are left out.
groups:
  - name: redquorum
    rules:
      - alert: RedquorumNodeDown
        expr: min by (job, node) (redquorum_node_up unless redquorum_node_listed == 0) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A client cannot reach {{ $labels.node }}, so fault tolerance is reduced.
      # Also fires if callers cancel before an acquire can fail.
      - alert: RedquorumMajorityDown
        expr: avg by (job, instance) (redquorum_node_up unless redquorum_node_listed == 0) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Client {{ $labels.instance }} cannot reach a majority of its nodes.
      # Raise `for` above your restart delay, during which a node does not vote either.
      - alert: RedquorumNodeNotVoting
        expr: min by (job, node) (redquorum_node_votes and redquorum_node_up == 1 unless redquorum_node_listed == 0) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is reachable but does not vote, as when it is full. Run redquorum doctor.
      - alert: RedquorumNoQuorum
        expr: |
          sum by (job, outcome) (
            increase(redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"}[5m]) > 0
            or (redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"} unless last_over_time(redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"}[1h] offset 5m))
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: Acquires fail with {{ $labels.outcome }}. Run redquorum doctor.
      # A backlog alone counts too, because callers may cancel before an acquire can fail.
      - alert: RedquorumOverloaded
        expr: |
          sum by (job, instance) (rate(redquorum_acquires_total{outcome="overloaded"}[2m])) > 0
          or sum by (job, instance) (redquorum_backlog) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Client {{ $labels.instance }} is asked for more locks than it or its nodes can serve.
      - alert: RedquorumLockLost
        expr: |
          sum by (job, kind, reason) (
            increase(redquorum_locks_lost_total[5m]) > 0
            or (redquorum_locks_lost_total unless last_over_time(redquorum_locks_lost_total[1h] offset 5m))
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: A lock ended before its work did ({{ $labels.reason }}).
      - alert: RedquorumNodeLostData
        expr: |
          sum by (job, node) (
            increase(redquorum_node_too_young_total[5m]) > 0
            or (redquorum_node_too_young_total unless last_over_time(redquorum_node_too_young_total[1h] offset 5m))
          ) > 0
        labels: {severity: info}
        annotations:
          summary: Node {{ $labels.node }} may have lost data, and does not vote for one restart delay.
      - alert: RedquorumCleanupsPending
        expr: sum by (job) (redquorum_pending_cleanups) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Releases stay unconfirmed, so their keys remain until they expire.
