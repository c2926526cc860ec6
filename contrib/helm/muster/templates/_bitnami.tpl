{{/*
Applies the rules of files/bitnami.yaml. The argument lists the root context, a part of the
table, the same part of the values, and its path.
*/}}
{{- define "muster.applyTable" }}
{{- $root := index . 0 }}
{{- $table := index . 1 }}
{{- $prefix := index . 3 }}
{{- /* values.schema.json checks muster's own values. */}}
{{- $own := get $root.muster.known.values $prefix | default list }}
{{- range $key, $value := index . 2 }}
  {{- $path := print $prefix $key }}
  {{- $rule := get $table $key }}
  {{- if not $rule }}
    {{- if not (or (has $key $own) (kindIs "invalid" $value)) }}
      {{- $_ := set $root.muster "unknown" $path }}
      {{- $pattern := include "muster.misspellings" $key }}
      {{- range concat $own (keys $table | sortAlpha) }}
        {{- if and (regexMatch $pattern .) (ne (toString (get $table .)) "ignored") }}
          {{- fail (printf "%s is unknown; did you mean %s%s? Otherwise set it to null" $path $prefix .) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- else if kindIs "invalid" $value }}
  {{- else if kindIs "map" $rule }}
    {{- if and $value (not (kindIs "map" $value)) }}
      {{- fail (cat $path "must be a map") }}
    {{- end }}
    {{- include "muster.applyTable" (list $root $rule ($value | default dict) (print $path ".")) }}
  {{- else }}
    {{- /* Earlier charts chose their names by the other values. */}}
    {{- if not (regexMatch `^auth\.rbac\.(rootPassword|existingSecret)` $path) }}
      {{- $_ := set $root.muster "found" (append $root.muster.found $path) }}
    {{- end }}
    {{- if kindIs "slice" $rule }}
      {{- $defaults := rest $rule | toStrings }}
      {{- $empty := and (empty $value) (not (and (kindIs "bool" $value) (has "true" $defaults))) }}
      {{- if not (or $empty (has (toString $value) $defaults)) }}
        {{- fail (printf "muster doesn't support this value of %s: %s" $path (first $rule)) }}
      {{- end }}
    {{- else if and (hasPrefix "sets " $rule) (toString $value) }}
      {{- include "muster.setValue" (list $root.Values (trimPrefix "sets " $rule) $value $path) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A regular expression for the words that differ from the argument in case, in one letter, or in the order of two. */}}
{{- define "muster.misspellings" }}
{{- $words := list (print (regexQuoteMeta .) ".") }}
{{- range $i := until (len .) }}
  {{- $before := substr 0 $i $ | regexQuoteMeta }}
  {{- $letter := substr $i (add1 $i | int) $ | regexQuoteMeta }}
  {{- $after := substr (add1 $i | int) -1 $ }}
  {{- $words = append $words (printf "%s(.?|.%s)%s" $before $letter (regexQuoteMeta $after)) }}
  {{- if $after }}
    {{- $words = append $words (print $before (trunc 1 $after | regexQuoteMeta) $letter (substr 1 -1 $after | regexQuoteMeta)) }}
  {{- end }}
{{- end }}
{{- printf "(?i)^(%s)$" (join "|" $words) }}
{{- end }}

{{/* The argument lists the values, the path to set, the new value, and Bitnami's name for it. A flag in config has priority. */}}
{{- define "muster.setValue" }}
{{- $values := index . 0 }}
{{- $path := index . 1 | splitList "." }}
{{- $value := index . 2 }}
{{- if eq (first $path) "replicas" }}
  {{- if not (regexMatch "^([12]?[0-9]|3[0-2])$" (toString $value)) }}
    {{- fail (cat (last .) "must be a number from 0 to 32") }}
  {{- else if not (has (int $values.replicas) (list 3 (int $value))) }}
    {{- fail (cat (last .) "and replicas differ; set only" (last .)) }}
  {{- end }}
  {{- $_ := set $values "replicas" (int $value) }}
{{- else }}
  {{- $parent := get $values (first $path) | default dict }}
  {{- if not (and (eq (first $path) "config") (hasKey $parent (last $path))) }}
    {{- $_ := set $values (first $path) (set $parent (last $path) $value) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Moves extraEnvVars to config and extraEnv. The argument lists the root context and the table of variables. */}}
{{- define "muster.translateVariables" }}
{{- $values := (first .).Values }}
{{- $config := $values.config | default dict }}
{{- $env := $values.extraEnv | default list }}
{{- if kindIs "string" ($values.extraEnvVars | default list) }}
  {{- fail "extraEnvVars must be a list" }}
{{- end }}
{{- range $values.extraEnvVars | default list }}
  {{- $variable := replace "ETCD_EXPERIMENTAL_" "ETCD_" .name }}
  {{- $rule := get (last $) $variable }}
  {{- $value := kindIs "string" .value | ternary .value (toJson .value) }}
  {{- if not (hasPrefix "ETCD_" .name) }}
    {{- $env = append $env . }}
  {{- else if or (eq $rule "ignored") (and (not .valueFrom) (has $value (list "" "null"))) }}
  {{- else if not $rule }}
    {{- fail (printf "muster doesn't support %s in extraEnvVars: use config for its flags, and auth.rbac for a password" .name) }}
  {{- else if .valueFrom }}
    {{- fail (printf "muster doesn't support valueFrom for %s in extraEnvVars: give the value" .name) }}
  {{- else }}
    {{- $flag := trimPrefix "ETCD_" $variable | lower | replace "_" "-" }}
    {{- /* As with --etcd-flags, a limit that muster can't have is replaced. */}}
    {{- if and (eq $flag "max-request-bytes") (gt (int64 $value) 33554432) }}
      {{- $value = "32MiB" }}
    {{- end }}
    {{- if not (or (has $flag (first $).muster.ownFlags) (and (eq $value "0") (has $flag (list "max-request-bytes" "max-txn-ops")))) }}
      {{- $_ := set $config $flag (print $value (get (dict "milliseconds" "ms" "seconds" "s") $rule)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $own := (first .).muster.ownFlags }}
{{- if and (has "auto-compaction-retention" $own) (not (has "auto-compaction-mode" $own))
  (not (regexMatch "^[0-9.e+]+$" (toString (get $config "auto-compaction-retention")))) }}
  {{- $_ := unset $config "auto-compaction-mode" }}{{/* a duration is no number of revisions */}}
{{- end }}
{{- with get (dict "warning" "warn" "dpanic" "error" "panic" "error" "fatal" "error") (toString (get $config "log-level")) }}
  {{- $_ := set $config "log-level" . }}
{{- end }}
{{- with $values.maxProcs }}
  {{- $env = append $env (dict "name" "GOMAXPROCS" "value" (toString .)) }}
{{- end }}
{{- $_ := set (set $values "config" $config) "extraEnv" $env }}
{{- end }}

{{/* Parent charts name etcd's image and its tag. Each is replaced by muster's, unless the user has changed it. */}}
{{- define "muster.translateImage" }}
{{- $image := .Values.image }}
{{- $global := .muster.bitnami | ternary (.Values.global | default dict) dict }}
{{- if or .muster.found (eq .muster.mode "bitnami") }}
  {{- $registry := $global.imageRegistry | default $image.registry }}
  {{- $default := "ghcr.io/musterhq/muster" }}
  {{- if and (contains "etcd" (base $image.repository)) (not (contains "muster" (base $image.repository))) }}
    {{- $_ := set (set $image "repository" $default) "digest" "" }}
  {{- end }}
  {{- if regexMatch `^(latest|v?3([-.].*)?)$` (toString $image.tag) }}
    {{- $_ := set $image "tag" "" }}
  {{- end }}
  {{- if and $registry (ne $registry "docker.io") (eq $image.repository $default) }}
    {{- $_ := set $image "repository" (replace "ghcr.io" $registry $default) }}
  {{- else if and $registry (not (regexMatch `^([^/]*[.:][^/]*|localhost)/` $image.repository)) }}
    {{- $_ := set $image "repository" (print $registry "/" $image.repository) }}
  {{- end }}
{{- end }}
{{- range concat ($global.imagePullSecrets | default list) ($image.pullSecrets | default list)
  (and (.Values.volumePermissions).enabled (.Values.volumePermissions.image).pullSecrets | default list) }}
  {{- $secret := kindIs "string" . | ternary (dict "name" .) . }}
  {{- $_ := set $.Values "imagePullSecrets" (append ($.Values.imagePullSecrets | default list) $secret | uniq) }}
{{- end }}
{{- end }}

{{- define "muster.translateOthers" }}
{{- $v := .Values }}
{{- $global := .muster.bitnami | ternary ($v.global | default dict) dict }}
{{- $_ := set $v.persistence "storageClass" (coalesce $global.storageClass $v.persistence.storageClass $global.defaultStorageClass) }}

{{- /* OpenShift assigns the IDs of users and groups. */}}
{{- $adapt := (($global.compatibility).openshift).adaptSecurityContext | default (ternary "auto" "disabled" .muster.bitnami) }}
{{- $assigned := or (eq $adapt "force") (and (eq $adapt "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- $ids := list "runAsUser" "runAsGroup" "fsGroup" }}
{{- $pod := $v.podSecurityContext | default dict }}
{{- $container := $v.securityContext | default dict }}
{{- if ne (toString ($v.containerSecurityContext).enabled) "false" }}
  {{- $container = mergeOverwrite $container ($v.containerSecurityContext | default dict) }}
{{- end }}
{{- range $ids }}
  {{- if or $assigned (eq (toString $pod.enabled) "false") }}{{ $_ := unset $pod . }}{{ end }}
  {{- if $assigned }}{{ $_ := unset $container . }}{{ end }}
{{- end }}
{{- $_ := set (set $v "podSecurityContext" (omit $pod "enabled")) "securityContext" (omit $container "enabled") }}

{{- /* Kubernetes refuses a request above the limit, so the default request gives way. */}}
{{- range $resource, $default := dict "cpu" "100m" "memory" "256Mi" }}
  {{- $limit := get (($v.resources).limits | default dict) $resource }}
  {{- if and $limit (eq (get ($v.resources.requests | default dict) $resource | toString) $default) }}
    {{- $units := dict "m" 0.001 "M" 1e6 "Mi" 1048576 "G" 1e9 "Gi" 1073741824 }}
    {{- $amount := include "muster.amount" (list $limit $units) | float64 }}
    {{- if and $amount (lt $amount (include "muster.amount" (list $default $units) | float64)) }}
      {{- $_ := set $v.resources.requests $resource $limit }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $retention := $v.persistentVolumeClaimRetentionPolicy | default dict }}
{{- if and $retention.enabled (ne ($retention.whenScaled | default "Retain") "Retain") }}
  {{- fail "set persistentVolumeClaimRetentionPolicy.whenScaled=Retain: a recovery scales to 0, which would delete all data" }}
{{- end }}

{{- if eq (toString $v.podAntiAffinityPreset) "hard" }}
  {{- $_ := set $v "antiAffinity" "required" }}
{{- else if ne ($v.podAntiAffinityPreset | default "soft") "soft" }}
  {{- fail "podAntiAffinityPreset must be soft or hard" }}
{{- end }}

{{- include "muster.checkAccess" . }}
{{- $_ := set $v.networkPolicy "clientsFrom" (include "muster.clientsFrom" . | fromJsonArray) }}

{{- if ($v.metrics).enabled }}
  {{- $scrape := merge (dict "prometheus.io/port" "2381") ($v.metrics.podAnnotations | default dict) (dict "prometheus.io/scrape" "true") }}
  {{- $_ := set $v "podAnnotations" (merge dict ($v.podAnnotations | default dict) $scrape) }}
  {{- with $v.metrics.podMonitor }}
    {{- if .enabled }}
      {{- $_ := mergeOverwrite $v.monitoring (dict "podMonitor" (dict "enabled" true)
        "labels" (.additionalLabels | default dict) "interval" (.interval | default $v.monitoring.interval)) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and (($v.auth).tls).enabled (ne (include "muster.scheme" .) "https") }}
  {{- fail "auth.tls.enabled makes the parent chart connect with TLS, so set tls.enabled too" }}
{{- end }}
{{- end }}

{{/* The init container of volumePermissions, for volumes to which Kubernetes doesn't apply fsGroup, such as hostPath. */}}
{{- define "muster.volumePermissions" }}
{{- $v := .Values }}
{{- $image := $v.volumePermissions.image | default dict }}
{{- $user := $v.securityContext.runAsUser | default $v.podSecurityContext.runAsUser | default 65532 | int }}
{{- if not (and $image.repository (or $image.tag $image.digest)) }}
  {{- fail (cat "volumePermissions.enabled needs an image with chown in volumePermissions.image.repository and .tag."
    "Set volumePermissions.enabled=false unless the volumes ignore fsGroup, as hostPath and NFS do") }}
{{- end }}
{{- $repository := list (($v.global).imageRegistry | default $image.registry) $image.repository | compact | join "/" -}}
name: volume-permissions
image: {{ print $repository (empty $image.digest | ternary (print ":" $image.tag) (print "@" $image.digest)) | quote }}
imagePullPolicy: {{ $image.pullPolicy | default "IfNotPresent" }}
command: [chown, -R, "{{ $user }}", /var/lib/muster]
securityContext: {runAsUser: 0, runAsNonRoot: false, allowPrivilegeEscalation: false}
resources: {{ $v.volumePermissions.resources | default $v.resources | toJson }}
volumeMounts: [{name: data, mountPath: /var/lib/muster}]
{{- end }}

{{/* Sets .muster.password. As in Bitnami's chart, authentication is on unless auth.rbac.create or auth.rbac.enabled turns it off. */}}
{{- define "muster.choosePassword" }}
{{- $rbac := (.Values.auth).rbac | default dict }}
{{- $on := or .muster.bitnami $rbac.rootPassword $rbac.existingSecret }}
{{- range $key := list "create" "enabled" "allowNoneAuthentication" }}
  {{- if and (get $rbac $key) (not (kindIs "bool" (get $rbac $key))) }}
    {{- fail (printf "auth.rbac.%s must be true or false" $key) }}
  {{- end }}
{{- end }}
{{- if or (kindIs "bool" $rbac.create) (kindIs "bool" $rbac.enabled) }}
  {{- $on = or $rbac.create $rbac.enabled }}
{{- end }}
{{- if $on }}
  {{- $_ := set .muster "password" (dict
    "existing" (not (empty $rbac.existingSecret))
    "secret" ($rbac.existingSecret | default .muster.service)
    "key" (and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password")) }}
{{- else if or $rbac.rootPassword $rbac.existingSecret }}
  {{- fail "auth.rbac.rootPassword and auth.rbac.existingSecret have no effect without auth.rbac.create=true" }}
{{- else if eq (toString $rbac.allowNoneAuthentication) "false" }}
  {{- fail "auth.rbac.allowNoneAuthentication=false needs auth.rbac.create=true" }}
{{- end }}
{{- end }}
