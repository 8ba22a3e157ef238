# Generated from the Helm chart by make manifests. Edit only your own copy.
# Restores the newest backup into a temporary node and compares every key. The result is stored in the bucket, and the
# nodes show it in kai status and kai_backup_drill_success.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kai-drill
  labels: { app.kubernetes.io/name: kai-drill }
spec:
  schedule: "17 3 * * 0"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 43200
      ttlSecondsAfterFinished: 86400 # frees the volume
      template:
        metadata:
          labels: { app.kubernetes.io/name: kai-drill }
        spec:
          restartPolicy: Never
          serviceAccountName: kai
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: drill
              args: [backup, drill, --dir=/data]
              image: "kai:dev"
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              envFrom:
                - configMapRef: { name: kai }
                - secretRef: { name: "kai", optional: true }
              env:
                - name: KAI_ADVERTISE
                  valueFrom: { fieldRef: { fieldPath: status.podIP } }
              resources:
                limits:
                  memory: 4Gi
                requests:
                  cpu: "1"
                  memory: 2Gi
              volumeMounts:
                - { name: data, mountPath: /data }
          volumes:
            - name: data # deleted with the pod; it must hold one copy of all data
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    resources:
                      requests: { storage: 50Gi }
