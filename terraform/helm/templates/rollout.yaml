{{- if include "kai.rollsOut" . }}
{{- $name := include "kai.name" . }}
{{- $timeout := include "kai.hookTimeout" . }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end }}
{{- $rules := list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" $pods "verbs" (list "get" "delete"))
  (dict "apiGroups" (list "") "resources" (list "pods/eviction") "resourceNames" $pods "verbs" (list "create")) }}
{{- /* The Job cannot check settings that name a file which only the nodes have, such as one from an injector. */}}
{{- $checkable := true }}
{{- range $key, $value := .Values.settings }}
{{- if and (hasSuffix "_FILE" $key) (not (hasPrefix "/etc/kai/" (toString $value))) }}{{ $checkable = false }}{{ end }}
{{- end -}}
{{ include "kai.hookAccount" (dict "name" (print $name "-rollout") "namespace" .Release.Namespace "rules" $rules) }}
---
# Replaces the outdated pods: broken ones at once, and the rest one at a time, each once the cluster has settled.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout
  labels: { app.kubernetes.io/name: {{ $name }}-rollout }
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    # PostSync would wait until all pods are ready, so no change could repair one. Argo CD applies Jobs after
    # StatefulSets.
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 2
  podFailurePolicy:
    rules:
      - action: FailJob # invalid settings, or the timeout
        onExitCodes: { operator: In, values: [2, 3] }
  # For a pod that cannot start. The command's own timeout comes first, because this deadline deletes the log.
  activeDeadlineSeconds: {{ add $timeout 60 }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: { app.kubernetes.io/name: {{ $name }}-rollout }
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-rollout
      automountServiceAccountToken: true
      {{- include "kai.podWithoutAccount" . | nindent 6 }}
      {{- if $checkable }}
      initContainers:
        - name: check-settings # with the nodes' own image, before any of them stops
          args: [config, --json]
          {{- include "kai.container" . | nindent 10 }}
          env: {{- include "kai.nodeEnv" . | nindent 12 }}
          {{- include "kai.hookContainer" . | nindent 10 }}
          {{- with include "kai.secretMounts" . }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- end }}
      containers:
        - name: rollout
          image: {{ include "kai.hookImage" . }}
          args: [rollout, {{ quote $name }}, {{ $timeout }}s]
          envFrom: # the admin port's credentials, to ask an unready node whether it is at work
            - configMapRef: { name: {{ $name }} }
            - secretRef: { name: {{ include "kai.secret" . | quote }}, optional: true }
          {{- include "kai.unprivileged" . | nindent 10 }}
          {{- include "kai.hookContainer" . | nindent 10 }}
          {{- with include "kai.secretMounts" . }}
          volumeMounts: {{- trim . | nindent 12 }}
          {{- end }}
      {{- with include "kai.secretVolumes" . }}
      volumes: {{- trim . | nindent 8 }}
      {{- end }}
{{- end }}
