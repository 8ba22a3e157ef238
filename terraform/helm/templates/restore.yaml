{{- if .Values.backup.restoreArgs }}
{{- $name := include "kai.name" . -}}
# Restores from KAI_BACKUP_URL into the running cluster: see README.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: { app.kubernetes.io/name: {{ $name }}-restore }
spec:
  backoffLimit: 2 # an interrupted restore can be repeated
  podFailurePolicy:
    rules:
      - action: FailJob # invalid usage, or a restore that needs a flag to confirm it
        onExitCodes: { operator: In, values: [2] }
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # With the nodes' label, the Services would send clients here. The NetworkPolicy admits this one.
      labels: { app.kubernetes.io/name: {{ $name }}-restore }
    spec:
      restartPolicy: Never
      {{- include "kai.pod" . | nindent 6 }}
      containers:
        - name: restore
          # Add a snapshot name or --time, and filters such as --prefix=user: and --missing.
          args:
            - backup
            - restore
            - --admin={{ $name }}-0.{{ $name }}-nodes:11214
            {{- toYaml .Values.backup.restoreArgs | nindent 12 }}
          {{- include "kai.jobContainer" . | nindent 10 }}
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
          {{- with include "kai.secretMounts" . }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "kai.secretVolumes" . }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end }}
