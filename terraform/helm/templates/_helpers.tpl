{{- define "kai.name" -}}
{{ .Values.nameOverride | default .Release.Name }}
{{- end }}

{{- define "kai.secret" -}}
{{ .Values.secret.name | default (include "kai.name" .) }}
{{- end }}

{{- define "kai.image" -}}
{{ required "set image, for example with --set image=registry.example/kai:v1" .Values.image | quote }}
{{- end }}

{{- define "kai.account" -}}
{{ .Values.serviceAccountName | default (include "kai.name" .) }}
{{- end }}

{{/* N of the quorum. */}}
{{- define "kai.copies" -}}
{{ .Values.quorum | splitList ":" | first }}
{{- end }}

{{/* The variables whose change needs a rollout, as YAML. */}}
{{- define "kai.settings" -}}
{{- $name := include "kai.name" . }}
{{- $backup := .Values.backup }}
{{- $all := dict "KAI_CLUSTER" $name "KAI_QUORUM" .Values.quorum }}
{{- $_ := set $all "KAI_DISCOVERY" (printf "dns:%s-nodes:11213" $name) }}
{{- /* A node that sized itself by the higher limit could be evicted. */}}
{{- $_ = set $all "KAI_MEMORY_LIMIT" (printf "%sB" .Values.resources.requests.memory) }}
{{- /* A pod that stops returns with its volume, so it hands nothing over. */}}
{{- $_ = set $all "KAI_DRAIN_TIMEOUT" "0s" }}
{{- with $backup.url }}{{ $_ = set $all "KAI_BACKUP_URL" . }}{{ end }}
{{- with $backup.continuous }}{{ $_ = set $all "KAI_BACKUP_CONTINUOUS" . }}{{ end }}
{{- with $backup.autoRecover }}{{ $_ = set $all "KAI_AUTO_RECOVER" . }}{{ end }}
{{- if $backup.url }}{{ $_ = set $all "KAI_HIBERNATE" (toString $backup.hibernate) }}{{ end }}
{{- range $key, $value := .Values.settings }}
{{- /* toString would write 1048576 as 1.048576e+06. */}}
{{- $_ = set $all $key (ternary $value (toJson $value) (kindIs "string" $value)) }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{/* What the pods of nodes and jobs have in common. */}}
{{- define "kai.pod" -}}
serviceAccountName: {{ include "kai.account" . }}
{{ include "kai.podWithoutAccount" . }}
{{- end }}

{{- define "kai.podWithoutAccount" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What their containers have in common. */}}
{{- define "kai.container" -}}
image: {{ include "kai.image" . }}
{{ include "kai.unprivileged" . }}
envFrom:
  - configMapRef: { name: {{ include "kai.name" . }} }
  - secretRef: { name: {{ include "kai.secret" . | quote }}, optional: true }
{{- end }}

{{- define "kai.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* Items of a node's env. */}}
{{- define "kai.nodeEnv" -}}
# Required, so that a pod never starts unprotected. README.md shows how to create the Secret.
- name: KAI_CLUSTER_SECRET
  valueFrom: { secretKeyRef: { name: {{ include "kai.secret" . | quote }}, key: KAI_CLUSTER_SECRET } }
- name: KAI_ADMIN_TOKEN
  valueFrom: { secretKeyRef: { name: {{ include "kai.secret" . | quote }}, key: KAI_ADMIN_TOKEN } }
- name: KAI_ADVERTISE
  valueFrom: { fieldRef: { fieldPath: status.podIP } }
{{- end }}

{{- define "kai.jobContainer" -}}
{{ include "kai.container" . }}
env:
  - name: KAI_ADVERTISE
    valueFrom: { fieldRef: { fieldPath: status.podIP } }
{{- end }}

{{/* Items of volumeMounts and volumes. Without subPath, Kubernetes updates the files and nodes reload them. */}}
{{- define "kai.secretMounts" -}}
{{- range $i, $secret := .Values.mountSecrets }}
- { name: secret-{{ $i }}, mountPath: /etc/kai/{{ $secret }}, readOnly: true }
{{- end }}
{{- end }}

{{- define "kai.secretVolumes" -}}
{{- range $i, $secret := .Values.mountSecrets }}
- { name: secret-{{ $i }}, secret: { secretName: {{ quote $secret }} } }
{{- end }}
{{- end }}

{{- define "kai.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .Values.storage.size }} }
{{- end }}

{{/* How many pods the installed StatefulSet has, or had before it was scaled to zero. */}}
{{- define "kai.replicasBeforeZero" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kai.name" .) }}
{{- dig "spec" "replicas" 0 $set | default (dig "metadata" "annotations" "kai/replicas-before-zero" 0 $set) }}
{{- end }}

{{/* The value affinity with the rules of onePodPerMachine and zones.names, as YAML. */}}
{{- define "kai.affinity" -}}
{{- $all := deepCopy (.Values.affinity | default dict) }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- if .Values.onePodPerMachine }}
{{- $pods := dict "matchLabels" (dict "app.kubernetes.io/name" (include "kai.name" .)) }}
{{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods }}
{{- $rules := append (dig "podAntiAffinity" $required list $all) $rule }}
{{- $all = mergeOverwrite $all (dict "podAntiAffinity" (dict $required $rules)) }}
{{- end }}
{{- with .Values.zones.names }}
{{- $rule := dict "key" "topology.kubernetes.io/zone" "operator" "In" "values" . }}
{{- /* A machine needs to match only one term, so each term gets the rule. */}}
{{- $terms := dig "nodeAffinity" $required "nodeSelectorTerms" list $all | default (list dict) }}
{{- range $terms }}{{ $_ := set . "matchExpressions" (append (.matchExpressions | default list) $rule) }}{{ end }}
{{- $all = mergeOverwrite $all (dict "nodeAffinity" (dict $required (dict "nodeSelectorTerms" $terms))) }}
{{- end }}
{{- with $all }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* helm upgrade --reuse-values leaves out the defaults of newer values, so the templates repeat them. */}}
{{- define "kai.hookTimeout" -}}
{{ .Values.hookTimeoutSeconds | default 1800 | int }}
{{- end }}

{{/* Not empty if a Job replaces the outdated pods. */}}
{{- define "kai.rollsOut" -}}
{{ if and .Values.replicas (ne (toString .Values.rolloutOnUpgrade) "false") }}true{{ end }}
{{- end }}

{{/* What the hooks' containers have in common. */}}
{{- define "kai.hookContainer" -}}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: { cpu: 10m, memory: 64Mi }
  limits: { memory: 256Mi }
{{- end }}

{{- define "kai.hookImage" -}}
{{ with .Values.hookImage }}{{ quote . }}{{ else }}{{ include "kai.image" . }}{{ end }}
{{- end }}

{{/* A hook's ServiceAccount and its rights. Takes a dict of name, namespace, rules and optional annotations. */}}
{{- define "kai.hookAccount" -}}
{{- $metadata := dict "name" .name "labels" (dict "app.kubernetes.io/name" .name) }}
{{- with .annotations }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules: {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }} }
subjects:
  - { kind: ServiceAccount, name: {{ .name }}, namespace: {{ quote .namespace }} }
{{- end }}
