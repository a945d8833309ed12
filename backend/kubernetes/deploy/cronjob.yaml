# A job that runs once a night, even if Kubernetes starts it twice, and never beside another job or
# program that takes the lock "nightly". Apply role.yaml in the same namespace first.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly
spec:
  # Keep --min-hold shorter than the time between two runs, or runs are skipped in silence.
  schedule: "0 3 * * *"
  jobTemplate:
    spec:
      backoffLimit: 0 # a retry within --min-hold would be skipped, and look like a success
      template:
        spec:
          serviceAccountName: distmutex
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: nightly
              # Your image, with: COPY --from=dmutex /dmutex /usr/local/bin/
              image: example.com/nightly:1.0
              # Without -E 0, a Job that finds the lock taken would count as failed.
              command: [/usr/local/bin/dmutex, run, -n, -E, "0", --min-hold, 5m, nightly, --, /usr/local/bin/nightly, --all]
              env:
                - name: POD_NAMESPACE
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.namespace
                - name: DMUTEX_BACKEND
                  value: kubernetes://$(POD_NAMESPACE)
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
