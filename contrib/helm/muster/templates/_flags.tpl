{{/* The flags from .Values.config and .Values.backup. Kubernetes would expand $(NAME) in them, so each $ is doubled. */}}
{{- /* The checks in this file repeat those of `muster serve`, so a change of a flag's rules must be made in both places. */}}
{{- define "muster.flags" -}}
{{- $reserved := list "name" "cluster" "data-dir" "statefulset" "zone-label" "single" "seeds" "expect" "discover" "join-only" "join-token-file" "token" "token-file" "statefulset-token" "listen" "listen-metrics" "advertise" "peer-listen" "peer-advertise" "auto-tls" "tls-cert" "tls-key" "tls-ca" "tls-client-auth" "peer-tls-cert" "peer-tls-key" "peer-tls-ca" "etcd-flags" "root-password-file" -}}
{{- $flags := include "muster.backupFlags" . | fromYaml }}
{{- range $flag, $value := .Values.config }}
{{- if has $flag $reserved }}
{{- fail (printf "config.%s can't be set, because the chart manages this flag" $flag) }}
{{- else if has $flag (list "role" "witness") }}
{{- fail (printf "config.%s can't be set: all pods have the same flags, so none would vote with the data; use 3 replicas" $flag) }}
{{- else if hasPrefix "backup-" $flag }}
{{- fail (printf "config.%s can't be set; use the values under backup" $flag) }}
{{- end }}
{{- $_ := set $flags $flag $value }}
{{- end }}
{{- range $flag, $value := $flags }}
{{- if kindIs "slice" $value }}
{{- $value = join "," $value }}
{{- else if not (kindIs "string" $value) }}
{{- $value = toJson $value }}
{{- end }}
{{- $_ := set $flags $flag $value }}
- {{ printf "--%s=%s" $flag $value | replace "$" "$$" | quote }}
{{- end }}
{{- include "muster.checkFlags" (list . $flags) }}
{{- end }}

{{/*
Refuses flags with which muster would exit. The argument lists the root context and the flags, as strings.
Each pattern must match all that muster accepts, so that no running release is refused.
*/}}
{{- define "muster.checkFlags" }}
{{- $flags := last . }}
{{- $duration := `[-+]?(0|([0-9.]+\s*([nuµμm]?s|[mhdwy]|mo|(sec|min|hr|(nano|micro|milli)?second|minute|hour|day|week|month|year)s?)\s*)+)` }}
{{- $integer := `([0-9_]+|0[box][0-9a-f_]+)` }}
{{- /* A pattern and its description, for a type of flag or for one flag. */}}
{{- $forms := dict
  "bool" (list `1|0|t|f|true|false` "true or false")
  "int" (list (print `[-+]?` $integer) "a whole number")
  "uint32" (list $integer "a whole number")
  "size" (list (printf `[-+]?(%s|[0-9.]+(e[-+]?[0-9]+)?\s*([kmgtp]i?)?b?)` $integer) "a size such as 512MiB")
  "duration" (list $duration "a duration such as 10s")
  "auth-token" (list `(?-i)|(simple|jwt)(,.*)?` "simple, or jwt with its options")
  "auto-compaction-mode" (list `(?-i)periodic|revision` "periodic or revision")
  "auto-compaction-retention" (list (printf `\+?[0-9]+|%s` (replace "[-+]" `\+` $duration)) "a duration such as 30m, or a number of hours")
  "bcrypt-cost" (list `\+?(0.*|[4-9]|[12][0-9]|3[01])` "4 to 31")
  "cors" (list `|(.*,)?\*(,.*)?|([^,/]+://[^,/]+,?)+` "origins such as https://example.org, or *")
  "log-format" (list `(?-i)text|json` "text or json")
  "log-level" (list `(debug|info|warn|error)([-+][0-9]+)?` "debug, info, warn or error")
  "max-txn-ops" (list `\+?(0[box])?[0_]*[1-9a-f][0-9a-f_]*` "a number above 0")
  "max-streams" (list `\+?(0[box])?[0_]*[1-9a-f][0-9a-f_]*` "a number above 0")
  "max-watches" (list `\+?(0[box])?[0_]*[1-9a-f][0-9a-f_]*` "a number above 0")
  "metrics" (list `(?-i)|basic|extensive` "basic or extensive")
  "store-format" (list `0?[012]` "1 or 2")
  "tls-max-version" (list `|TLS1\.[23]` "TLS1.2 or TLS1.3")
  "tls-min-version" (list `|TLS1\.[23]` "TLS1.2 or TLS1.3") }}
{{- /* The lowest and the highest value, in bytes or seconds. For a duration, 0 means the default. */}}
{{- $units := dict
  "size" (dict "k" 1e3 "ki" 1024 "m" 1e6 "mi" 1048576 "g" 1e9 "gi" 1073741824)
  "duration" (dict "ns" 1e-9 "us" 1e-6 "ms" 1e-3 "s" 1 "m" 60 "h" 3600 "d" 86400) }}
{{- $ranges := dict
  "auth-token-ttl" (list 0 1e19 "a positive time")
  "cache-bytes" (list 1048576 1e19 "at least 1MiB")
  "cert-ttl" (list 10 1e19 "at least 10s")
  "election-timeout" (list 0.005 86400 "5ms to 24h")
  "heartbeat-interval" (list 0.001 3600 "1ms to 1h")
  "initial-auto-compaction-retention" (list 0 1e19 "a positive time")
  "max-concurrent-streams" (list 0 4294967295 "at most 4294967295")
  "max-request-bytes" (list 1 33554432 "1 byte to 32MiB")
  "response-memory-bytes" (list 1048576 1e19 "at least 1MiB")
  "snapshot-log-bytes" (list 0 1e19 "a positive size")
  "snapshot-send-rate" (list 0 1e19 "a positive size")
  "watch-progress-notify-interval" (list 0 1e19 "a positive time") }}
{{- $v := (first .).Values }}
{{- /* Flags can't be checked against each other if variables or a file set more of them. */}}
{{- $complete := not (or (hasKey $flags "config") (contains `"name":"MUSTER_` (toJson $v.extraEnv))) }}
{{- if eq (get $flags "auto-compaction-mode") "revision" }}
  {{- $_ := set $forms "auto-compaction-retention" (list `\+?[0-9]+` "a number of revisions, or the mode periodic") }}
{{- end }}
{{- $amounts := dict }}
{{- range $flag, $value := $flags }}
  {{- $type := get (first $).muster.known.flags $flag }}
  {{- $form := get $forms $flag | default (get $forms $type) }}
  {{- $range := get $ranges $flag }}
  {{- $amount := include "muster.amount" (list (lower $value | trimSuffix "b") (get $units $type | default dict)) }}
  {{- $_ := set $amounts $flag (float64 $amount) }}
  {{- $advice := "" }}
  {{- if hasPrefix "backup-" $flag }}
  {{- else if not $type }}
    {{- fail (printf "config.%s: muster has no such flag; see docs/reference/flags.md" $flag) }}
  {{- else if and $form (not (regexMatch (printf `(?i)^\s*(%s)\s*$` (first $form)) $value)) }}
    {{- $advice = last $form }}
  {{- else if and $range $amount (or (ne $type "duration") (float64 $amount))
    (or (lt (float64 $amount) (first $range | float64)) (gt (float64 $amount) (index $range 1 | float64))) }}
    {{- $advice = last $range }}
  {{- else if and $complete (not (or $v.tls.enabled ($v.token).enabled (has (lower $value) (list "" "false" "f" "0"))))
    (regexMatch `^(client-c|peer-(c|tls-)|tls-(client-|names))` $flag) (not (hasKey $flags "peer-auto-tls")) }}
    {{- $advice = "it with tls.enabled or token.enabled" }}
  {{- end }}
  {{- with $advice }}
    {{- fail (printf "muster can't start with --%s=%s, from config or from Bitnami's values: use %s" $flag $value .) }}
  {{- end }}
{{- end }}

{{- $election := hasKey $flags "election-timeout" | ternary (get $amounts "election-timeout") 1.0 }}
{{- $heartbeat := hasKey $flags "heartbeat-interval" | ternary (get $amounts "heartbeat-interval") 0.1 }}
{{- if and $complete $election (lt $election (mulf 5 $heartbeat)) }}
  {{- fail (printf "muster can't start with --election-timeout=%vs and --heartbeat-interval=%vs: make the timeout at least five heartbeats"
    $election $heartbeat) }}
{{- end }}
{{- end }}

{{/* Returns a number times its unit, or "" if the unit is unknown. The argument lists a value such as 2Mi, and a map of units. */}}
{{- define "muster.amount" }}
{{- $value := first . | toString | nospace }}
{{- $number := regexFind `^[-+]?[0-9.]+([eE][-+]?[0-9]+)?` $value }}
{{- $factor := get (merge (dict "" 1) (last .)) (trimPrefix $number $value) }}
{{- if and $number $factor }}{{ mulf (float64 $number) $factor }}{{ end }}
{{- end }}
