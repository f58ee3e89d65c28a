# Kubernetes may start a scheduled job twice. `run --schedule` skips a period that has already succeeded.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly-report
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      # Ends a job that hangs. The period stays due, but Kubernetes starts no other pod after this deadline.
      activeDeadlineSeconds: 7200
      # Until then, it replaces a pod that is stopped or fails.
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: report
              # Replace this with an image that adds your job to deploy/Dockerfile.
              image: redquorum:0.5.0
              # The schedule and the zone must match those above. A duplicate waits, and takes over if the first run fails.
              # The prefix keeps the job apart from one of the same name in another environment.
              args: [run, --prefix, "locks:billing:", --schedule, "0 3 * * *", --zone, UTC, --wait, 1h, nightly-report, --, echo, report written]
              env:
                # A file, because the job inherits the environment.
                - name: REDQUORUM_PASSWORD_FILE
                  value: /etc/redquorum-secret/password
                - name: POD_NAMESPACE
                  valueFrom:
                    fieldRef: {fieldPath: metadata.namespace}
                # Full names. With short ones, the client can mistake a DNS outage for a deleted pod, and the reverse.
                - name: REDQUORUM_NODES
                  value: >-
                    redis://locks@redquorum-0.redquorum.$(POD_NAMESPACE).svc.cluster.local
                    redis://locks@redquorum-1.redquorum.$(POD_NAMESPACE).svc.cluster.local
                    redis://locks@redquorum-2.redquorum.$(POD_NAMESPACE).svc.cluster.local
                    redis://locks@redquorum-3.redquorum.$(POD_NAMESPACE).svc.cluster.local
                    redis://locks@redquorum-4.redquorum.$(POD_NAMESPACE).svc.cluster.local
              resources:
                # Add what your job needs.
                requests: {cpu: 100m, memory: 64Mi}
                limits: {memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: secret, mountPath: /etc/redquorum-secret, readOnly: true}
          volumes:
            - name: secret
              secret: {secretName: redquorum}
