{{- /* Renders nothing. Refuses the mistakes that the schema cannot see, or cannot explain. */}}
{{- $name := include "kai.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $backup := .Values.backup }}

{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" $name) }}
  {{- fail (printf "%q cannot name a Service: set nameOverride to at most 40 of a-z, 0-9 and -, %s" $name
    "starting with a letter") }}
{{- end }}
{{- if and (gt $replicas 0) (lt $replicas (include "kai.copies" . | int)) }}
  {{- fail (printf "%d replicas are too few for the quorum %s: raise replicas, or %s" $replicas .Values.quorum
    "install a single node with quorum=1:1:1") }}
{{- end }}
{{- if and (not $backup.url) (or $backup.continuous $backup.autoRecover $backup.drill.enabled $backup.restoreArgs) }}
  {{- fail "continuous backup, unattended recovery, drills and restores need a bucket: set backup.url" }}
{{- end }}
{{- if and $backup.autoRecover (regexMatch "^0+[a-z]" (toString $backup.continuous)) }}
  {{- fail "backup.autoRecover needs continuous backup: remove backup.continuous" }}
{{- end }}
{{- if and $backup.url $backup.hibernate (lt (int .Values.terminationGracePeriodSeconds) 120) }}
  {{- fail "hibernation needs a terminationGracePeriodSeconds of at least 120: raise it, or set backup.hibernate=false" }}
{{- end }}
{{- if hasKey .Values.podLabels "app.kubernetes.io/name" }}
  {{- fail "podLabels must not contain app.kubernetes.io/name, which selects the pods: use nameOverride" }}
{{- end }}
{{- if and .Values.serviceAccountName .Values.serviceAccountAnnotations }}
  {{- fail "serviceAccountAnnotations do not reach the existing serviceAccountName: annotate that account instead" }}
{{- end }}
{{- if (.Values.service).zoneAffinity }}
  {{- if semverCompare "<1.31.0-0" .Capabilities.KubeVersion.Version }}
    {{- fail (printf "service.zoneAffinity has no effect on Kubernetes %s: upgrade to 1.31 or later, or set it to false"
      .Capabilities.KubeVersion.Version) }}
  {{- end }}
  {{- range list "service.kubernetes.io/topology-mode" "service.kubernetes.io/topology-aware-hints" }}
    {{- if get ($.Values.service.annotations | default dict) . | lower | eq "auto" }}
      {{- fail (printf "%s overrides service.zoneAffinity: remove it from service.annotations" .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $quorum := splitList ":" .Values.quorum }}
{{- $n := index $quorum 0 | int }}{{ $r := index $quorum 1 | int }}{{ $w := index $quorum 2 | int }}
{{- if or (gt $n 7) (gt (max $r $w) $n) (le (add $r $w) $n) (le (mul 2 $w) $n) }}
  {{- fail (printf "quorum %s would stop the nodes: use N:R:W with R+W>N, W>N/2 and R,W<=N<=7, such as 3:2:2"
    .Values.quorum) }}
{{- end }}

{{- $values := dict "KAI_QUORUM" "quorum" "KAI_BOOTSTRAP_EXPECT" "replicas" "KAI_BACKUP_URL" "backup.url"
  "KAI_BACKUP_CONTINUOUS" "backup.continuous" "KAI_HIBERNATE" "backup.hibernate" "KAI_AUTO_RECOVER" "backup.autoRecover" }}
{{- range $key, $_ := .Values.settings }}
  {{- if hasKey $values $key }}
    {{- fail (printf "settings.%s: set %s instead" $key (get $values $key)) }}
  {{- else if regexMatch "^KAI_(.*LISTEN|DATA_DIR|DISCOVERY|ADVERTISE|ZONE)$" $key }}
    {{- fail (printf "settings.%s: the chart sets this variable; remove it" $key) }}
  {{- else if regexMatch "^(KAI_(.*_(SECRET|TOKEN|KEY)|CLI_AUTH)|AWS_SECRET_ACCESS_KEY|AWS_SESSION_TOKEN)$" $key }}
    {{- fail (printf "settings.%s would be stored in a ConfigMap: add it to the Secret %s instead" $key
      (include "kai.secret" $)) }}
  {{- end }}
{{- end }}
{{- include "kai.checkSettings" . }}

{{- /* The remaining checks read the cluster, so helm template skips them. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
  {{- $fixed := $.Files.Get "files/fixed.yaml" | fromYaml }}
  {{- /* The chart always sets these two. If a ConfigMap lacks them, the nodes may get them from elsewhere. */}}
  {{- $defaults := omit $fixed "KAI_CLUSTER" "KAI_QUORUM" }}
  {{- $old := merge (dict) (.data | default dict) $defaults }}
  {{- $new := merge (include "kai.settings" $ | fromYaml) $defaults }}
  {{- range $key, $_ := $fixed }}
    {{- if and (get $old $key) (ne (get $old $key) (get $new $key)) }}
      {{- fail (printf "%s is %s and cannot change to %s, because restarted nodes would not join: %s" $key
        (get $old $key) (get $new $key) "keep the value, or restore a backup into a new release") }}
    {{- end }}
  {{- end }}
  {{- if $backup.restoreArgs }}
    {{- fail "backup.restoreArgs would repeat the restore at each upgrade: use it only with helm template" }}
  {{- end }}
  {{- $before := include "kai.replicasBeforeZero" $ | int }}
  {{- $stopped := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name | dig "spec" "replicas" 1 | int | eq 0 }}
  {{- if and $.Release.IsInstall (not $stopped) (lt $replicas $before) }}
    {{- fail (printf "%d pods are running, and an installation drains none: set replicas to %d" $before $before) }}
  {{- end }}
  {{- if and $stopped (gt $replicas 0) (lt $replicas $before) (ne (get $old "KAI_HIBERNATE") "true") }}
    {{- fail (printf "the data is on the volumes of %d pods: set replicas to %d first, and then scale in"
      $before $before) }}
  {{- end }}
{{- end }}
