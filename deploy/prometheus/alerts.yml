# Counters start at zero, but their first event may precede the first scrape, and increase() misses that. Their `unless`
# terms catch it. Nodes that a reconfiguration removed are left out.
#
# Scrape every 60 s or more often. `x > x offset 70s` says that a counter has risen: 70 s covers that interval and the time
# that a scrape may take. rate() over so short a range would lack its second sample.
groups:
  - name: redquorum
    interval: 5s
    rules:
      - alert: RedquorumNodeDown
        expr: min by (job, node) (redquorum_node_up unless redquorum_node_listed == 0) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A client cannot reach {{ $labels.node }}, so fault tolerance is reduced.
      # Also fires if callers cancel before an acquire can fail. `for` outlasts a failover: 30 s until Sentinel acts by default,
      # some seconds for the switch, and a restart delay of up to 30 s. If your TTL is longer, add the difference.
      # The second term reads the previous scrape. Without it, two scrapes 60 s apart would stretch a failover to two minutes.
      - alert: RedquorumMajorityDown
        expr: |
          avg by (job, instance) (redquorum_node_votes unless redquorum_node_listed == 0) <= 0.5
          and avg by (job, instance) (redquorum_node_votes - idelta(redquorum_node_votes[5m]) unless redquorum_node_listed == 0) <= 0.5
        for: 75s
        labels: {severity: critical}
        annotations:
          summary: Client {{ $labels.instance }} gets no locks, because too few of its nodes vote. Run redquorum doctor.
      # Keep `for` above your restart delay. A client reconnects to some such nodes again and again, so `node_up` has gaps.
      # The second term finds refusals that only requests reveal, as by an ACL's key patterns or a limit on keys.
      - alert: RedquorumNodeNotVoting
        expr: |
          count by (job, node) (
            redquorum_node_votes == 0 and max_over_time(redquorum_node_up[2m]) == 1 unless redquorum_node_listed == 0
          )
          or count by (job, node) (
            (redquorum_node_answers_total{outcome="refused"} or redquorum_node_answers_total{outcome="unknown", operation=~"set|fenced set|claim"})
            > redquorum_node_answers_total offset 70s
            unless on (job, instance, node) redquorum_node_answers_total{outcome=~"granted|held"} > redquorum_node_answers_total offset 70s
          )
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is reachable but does not vote, as when it is full. Run redquorum doctor.
      # The gauge stays up for a minute after the stalls end, so `for` lets a short spell pass.
      - alert: RedquorumNodeErratic
        expr: sum by (job, node) (redquorum_node_erratic) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} keeps stalling while the others do not. Check its network, CPU and disk.
      # For nodes that seem to vote, but are too slow or forbid the keys. Raise `for` with that of RedquorumMajorityDown.
      - alert: RedquorumNoQuorum
        expr: |
          sum by (job, outcome) (
            redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"} > redquorum_acquires_total offset 70s
            unless ignoring (outcome) redquorum_acquires_total{outcome=~"held|contended"} > redquorum_acquires_total offset 70s
          )
        for: 150s
        labels: {severity: critical}
        annotations:
          summary: All acquires of a client fail with {{ $labels.outcome }}. Run redquorum doctor.
      # Only a warning, because requests that do not wait also fail on new servers and during a failover.
      - alert: RedquorumAcquireFailed
        expr: |
          sum by (job, outcome) (
            increase(redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"}[5m]) > 0
            or (redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"} unless last_over_time(redquorum_acquires_total{outcome=~"no_quorum|too_young|too_late"}[1h] offset 5m))
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: Acquires have failed with {{ $labels.outcome }}. Run redquorum doctor.
      # A backlog alone counts too, because callers may cancel before an acquire can fail. In an outage, it is only a symptom.
      - alert: RedquorumOverloaded
        expr: |
          (
            sum by (job, instance) (rate(redquorum_acquires_total{outcome="overloaded"}[130s])) > 0
            or sum by (job, instance) (redquorum_backlog) > 0
          )
          unless avg by (job, instance) (max_over_time(redquorum_node_votes[1m]) unless redquorum_node_listed == 0) <= 0.5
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
      # To accept a hazard, exclude it: redquorum_lasting_hazards{hazard!~"eviction|insecure-tls"}. `for` outlasts a failover.
      - alert: RedquorumUnsafeSetup
        expr: sum by (job, hazard) (redquorum_lasting_hazards) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The set-up is unsafe ({{ $labels.hazard }}). The client's log has the details, except under run -q. See docs/hazards.md for the cure.
      # One service that reports keeps this quiet. If you have several, repeat the rule with {job="…"} for each.
      - alert: RedquorumNoMetrics
        expr: absent(redquorum_node_votes unless redquorum_node_listed == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No client reports, so no other alert can fire. Check the scrape, and that redquorum's metrics feature fits the exporter.
