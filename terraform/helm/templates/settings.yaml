{{- $name := include "kai.name" . -}}
# Settings of all nodes: see docs/reference/configuration.md.
# The cluster secret, the admin tokens and KAI_BACKUP_KEY belong in the Secret: see README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: { app.kubernetes.io/name: {{ $name }} }
data:
  # The number of pods at installation. Only a bootstrap and a resume wait for that many.
  KAI_BOOTSTRAP_EXPECT: {{ max .Values.replicas (include "kai.copies" .) | quote }}
  {{- include "kai.settings" . | nindent 2 }}
{{- if not .Values.serviceAccountName }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: { app.kubernetes.io/name: {{ $name }} }
  # With KAI_BACKUP_URL, the cloud's annotation for workload identity goes here.
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
