{{- $secret := include "kai.secret" . }}
{{- /*
Without a cluster, as with Argo CD, every rendering looks like an installation and finds no Secret, so it would replace
the keys. The lookup of a list is empty only then.
*/}}
{{- if and .Values.secret.create .Release.IsInstall (lookup "v1" "Secret" .Release.Namespace "")
  (not (lookup "v1" "Secret" .Release.Namespace $secret)) -}}
# A hook is not part of the release, so no upgrade, rollback or uninstallation changes the keys.
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $secret }}
  labels: { app.kubernetes.io/name: {{ include "kai.name" . }} }
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: hook-failed # the default policy would delete an existing Secret
data:
  {{- range list "KAI_CLUSTER_SECRET" "KAI_ADMIN_TOKEN" "KAI_ADMIN_READ_TOKEN" }}
  {{ . }}: {{ randBytes 32 | b64enc }}
  {{- end }}
{{- end }}
