{{- if .Values.backup.drill.enabled }}
{{- $name := include "kai.name" . -}}
# Restores the newest backup into a temporary node and compares every key. The result is stored in the bucket, and the
# nodes show it in kai status and kai_backup_drill_success.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-drill
  labels: { app.kubernetes.io/name: {{ $name }}-drill }
spec:
  schedule: {{ quote .Values.backup.drill.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 43200
      ttlSecondsAfterFinished: 86400 # frees the volume
      template:
        metadata:
          labels: { app.kubernetes.io/name: {{ $name }}-drill }
        spec:
          restartPolicy: Never
          {{- include "kai.pod" . | nindent 10 }}
          containers:
            - name: drill
              args: [backup, drill, --dir=/data]
              {{- include "kai.jobContainer" . | nindent 14 }}
              resources: {{- toYaml .Values.resources | nindent 16 }}
              volumeMounts:
                - { name: data, mountPath: /data }
                {{- with include "kai.secretMounts" . }}{{ trim . | nindent 16 }}{{ end }}
          volumes:
            - name: data # deleted with the pod; it must hold one copy of all data
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    {{- include "kai.claim" . | nindent 20 }}
            {{- with include "kai.secretVolumes" . }}{{ trim . | nindent 12 }}{{ end }}
{{- end }}
