# Five independent nodes. Clients call them redquorum-N.redquorum.NAMESPACE.svc.cluster.local, with N from 0 to 4.
apiVersion: v1
kind: Service
metadata:
  name: redquorum
spec:
  # Headless: clients address each node, never a load balancer.
  clusterIP: None
  # Clients decide for themselves when a node may vote.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: redquorum-node}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redquorum
spec:
  serviceName: redquorum
  replicas: 5
  # A failed node must not keep the others from being recreated. Updates still go one at a time, but do not
  # stop for other failed nodes or for the disruption budget: run `redquorum nodes` before any change.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: redquorum-node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: redquorum-node}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: redquorum-node}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: redquorum-node}
      containers:
        - name: redis
          # For a new installation, name redis:8.2-alpine, which gets fixes for longer. It cannot open the volumes that
          # 8.8 or newer has written. See "Which version" in docs/servers.md.
          image: redis:8.12-alpine
          command: [redis-server]
          args: [
            --dir, /data,
            # Nobody can log in as the default user. It keeps its permissions, because some versions replay
            # the append-only file with them, and would otherwise skip held locks.
            --user, default, "off", "~*", "&*", +@all,
            --user, admin, "on", ">$(REDISCLI_AUTH)", "~*", "&*", +@all,
            # The rule of docs/acl.md, for every prefix. Another server that inherits this pod's address refuses a
            # named user. Without a password of its own, it would accept the default user, and vote.
            --user, locks, "on", ">$(LOCKS_PASSWORD)", "~*", resetchannels, "&*redquorum:wake:*", -@all,
            +ping, +client|setname, +client|tracking, +client|caching, +select, +info, +time, +config|get,
            +get, +getrange, +mget, +set, +del, +eval, +evalsha, +script|load, +subscribe, +publish,
            +exists, +expire, +pexpire, +pttl, +hdel, +hget, +hincrby, +hkeys, +hset,
            +zadd, +zcard, +zpopmin, +zrange, +zrank, +zrem, +zrevrange, +zscore,
            --appendonly, "yes",
            --appendfsync, always,
            --aof-load-truncated, "no",
            --save, "",
            --maxmemory, 128mb,
            --maxmemory-policy, noeviction,
          ]
          env:
            # redis-cli reads this variable, in the probe and under `kubectl exec`.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: redquorum-admin, key: password}
            - name: LOCKS_PASSWORD
              valueFrom:
                secretKeyRef: {name: redquorum, key: password}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            exec:
              command: [redis-cli, --user, admin, -e, ping]
            # A node must vote before it is Ready. Keep this above the time for which DNS caches the pod's old address
            # (usually 30 s), plus the longest restart delay of your clients (10 s by default). Unlike minReadySeconds,
            # it paces node drains as well as rollouts.
            initialDelaySeconds: 45
          resources:
            requests: {cpu: 100m, memory: 384Mi}
            limits: {memory: 384Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redquorum
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: redquorum-node}
