# Restores the newest backup into a temporary node every week and compares every key. The result is stored in the
# bucket, and the nodes show it in kai status and kai_backup_drill_success.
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
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: drill
              image: kai:dev
              args: [backup, drill, --dir=/data]
              envFrom:
                - configMapRef: { name: kai }
                - secretRef: { name: kai, optional: true }
              env:
                - name: KAI_ADVERTISE
                  valueFrom: { fieldRef: { fieldPath: status.podIP } }
              resources:
                requests: { cpu: "1", memory: 2Gi }
                limits: { memory: 4Gi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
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
      ttlSecondsAfterFinished: 86400 # frees the volume
