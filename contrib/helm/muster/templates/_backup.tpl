{{/* After `helm upgrade --reuse-values` from an earlier chart, .Values.backup is nil. */}}

{{/* The flags from .Values.backup, as a map in YAML. It has only the flags that are set. */}}
{{- define "muster.backupFlags" }}
{{- $backup := .Values.backup | default dict }}
{{- $s3 := $backup.s3 | default dict }}
{{- $flags := dict
  "backup-to" $backup.to
  "backup-every" $backup.every
  "backup-keep" $backup.keep
  "backup-grace" $backup.grace
  "backup-max-loss" $backup.maxLoss
  "backup-max-pending" $backup.maxPendingBytes
  "backup-encrypt-to" $backup.encryptTo
  "backup-auto-restore" $backup.autoRestore
  "backup-identity" (empty $backup.identitySecret | ternary "" "/etc/muster/backup-identity/backup.key")
  "backup-s3-endpoint" $s3.endpoint
  "backup-s3-region" $s3.region
  "backup-s3-sse" $s3.sse
  "backup-s3-sse-key-id" $s3.sseKeyId
  "backup-s3-path-style" $s3.pathStyle }}
{{- $allow := list }}
{{- range $backup.allow | default (list $backup.to | compact) }}
  {{- /* The flag takes a line of CSV. */}}
  {{- $allow = append $allow (regexMatch "[,\"]" . | ternary (printf "\"%s\"" (replace "\"" "\"\"" .)) .) }}
{{- end }}
{{- $_ := set $flags "backup-allow" $allow }}
{{- if kindIs "bool" $backup.maxLoss }}
  {{- /* Helm reads the word off as false. */}}
  {{- $_ := set $flags "backup-max-loss" "off" }}
{{- end }}
{{- /* Earlier charts had no autoRestore. Their default for pathStyle was false, and stays after `helm upgrade --reuse-values`. */}}
{{- if and (kindIs "bool" $s3.pathStyle) (hasPrefix "s3://" ($backup.to | default "")) (hasKey $backup "autoRestore") }}
  {{- $_ := set $flags "backup-s3-path-style" (toString $s3.pathStyle) }}
{{- end }}
{{- if or $s3.caSecret $s3.caConfigMap }}
  {{- $_ := set $flags "backup-s3-ca-file" (print "/etc/muster/backup-ca/" ($s3.caKey | default "ca.crt")) }}
{{- end }}
{{- range $flag, $value := $flags }}
{{- if $value }}
{{ $flag }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses values under backup that have no effect, and a directory that would be lost with a pod. */}}
{{- define "muster.checkBackup" }}
{{- $backup := .Values.backup | default dict }}
{{- $s3 := $backup.s3 | default dict }}
{{- if and $backup.autoRestore (not .Values.fullnameOverride) }}
  {{- fail (cat "backup.autoRestore needs fullnameOverride, the name of the cluster, which no other cluster on the target may have;"
    "for a release that is installed, use its present name," (include "muster.name" .)) }}
{{- else if and $backup.identitySecret (not $backup.autoRestore) }}
  {{- fail "backup.identitySecret has no effect without backup.autoRestore" }}
{{- else if and $backup.autoRestore (without ($backup.encryptTo | default list) "none") (not $backup.identitySecret) }}
  {{- fail "backup.autoRestore needs the private key of encrypted backups; name its Secret in backup.identitySecret" }}
{{- end }}
{{- if not $backup.to }}
  {{- $flags := omit (include "muster.backupFlags" . | fromYaml) "backup-allow" }}
  {{- if $backup.allow }}
    {{- $flags = omit $flags "backup-s3-endpoint" "backup-s3-region" "backup-s3-ca-file" }}
  {{- end }}
  {{- if or $flags $backup.existingClaim }}
    {{- fail "the values under backup have no effect without backup.to" }}
  {{- end }}
{{- else if hasPrefix "s3://" $backup.to }}
  {{- if $backup.existingClaim }}
    {{- fail "backup.existingClaim has no effect, because backup.to is not a directory" }}
  {{- else if and $s3.caSecret $s3.caConfigMap }}
    {{- fail "backup.s3: set either caSecret or caConfigMap" }}
  {{- end }}
{{- else if or $s3.endpoint $s3.region $s3.pathStyle $s3.existingSecret $s3.caSecret $s3.caConfigMap $s3.sseKeyId
  (ne ($s3.sse | default "none") "none") }}
  {{- fail "the values under backup.s3 have no effect, because backup.to is a directory" }}
{{- else }}
  {{- include "muster.checkBackupDirectory" . }}
{{- end }}
{{- end }}

{{- define "muster.checkBackupDirectory" }}
{{- $dir := print (clean .Values.backup.to | trimSuffix "/") "/" }}
{{- range list "/var/lib/muster/" "/etc/muster/" }}
  {{- if or (hasPrefix . $dir) (hasPrefix $dir .) }}
    {{- fail (cat "backup.to overlaps" . "which holds the member's own files; choose another directory, such as /var/backups/muster") }}
  {{- end }}
{{- end }}
{{- if not .Values.backup.existingClaim }}
  {{- /* The directory is on the volume with the longest path that contains it. */}}
  {{- $mount := dict "mountPath" "" }}
  {{- range .Values.extraVolumeMounts }}
    {{- if and (hasPrefix (print (clean .mountPath) "/") $dir) (gt (len .mountPath) (len $mount.mountPath)) }}
      {{- $mount = . }}
    {{- end }}
  {{- end }}
  {{- $lasts := false }}
  {{- range .Values.extraVolumes }}
    {{- if and $mount.name (eq .name $mount.name) (not $mount.readOnly) }}
      {{- $lasts = empty (pick . "emptyDir" "ephemeral" "secret" "configMap" "projected" "downwardAPI" "image") }}
    {{- end }}
  {{- end }}
  {{- if not $lasts }}
    {{- fail (cat "backup.to:" .Values.backup.to "is on no writable volume that outlasts a pod;"
      "name a PersistentVolumeClaim with the access mode ReadWriteMany in backup.existingClaim") }}
  {{- end }}
{{- end }}
{{- end }}
