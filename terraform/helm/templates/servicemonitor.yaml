{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "kai.name" . -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- merge (dict "app.kubernetes.io/name" $name) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name # the alerts need one job per cluster
  selector:
    matchLabels: { app.kubernetes.io/name: {{ $name }} }
  endpoints:
    - port: admin # only the headless Service has this port, and it includes pods that are not ready
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: { name: {{ include "kai.secret" . | quote }}, key: KAI_ADMIN_READ_TOKEN }
      {{- if .Values.settings.KAI_ADMIN_TLS_CERT_FILE }}
      scheme: https
      tlsConfig: {{- toYaml .Values.serviceMonitor.tlsConfig | nindent 8 }}
      {{- end }}
{{- end }}
