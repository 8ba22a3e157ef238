{{- if and .Values.drainOnScaleIn .Values.replicas }}
{{- $name := include "kai.name" . -}}
# Kubernetes stops all surplus pods at once, which would end quorums, so this Job drains them first. It finds them when
# it runs, because a rollback uses the Job that was rendered for the earlier revision.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-in
  labels: { app.kubernetes.io/name: {{ $name }}-scale-in }
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: { app.kubernetes.io/name: {{ $name }}-scale-in }
    spec:
      restartPolicy: Never
      {{- include "kai.pod" . | nindent 6 }}
      containers:
        - name: scale-in
          args:
            - scale-in
            - --allow-empty
            - --replicas={{ .Values.replicas }}
            - {{ $name }}-nodes
          {{- include "kai.jobContainer" . | nindent 10 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 256Mi }
          {{- with include "kai.secretMounts" . }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "kai.secretVolumes" . }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end }}
