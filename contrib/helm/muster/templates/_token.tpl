{{/* The names by which clients reach a pod, separated by commas. */}}
{{- define "muster.tlsNames" }}
{{- $name := include "muster.name" . }}
{{- $namespace := print "." .Release.Namespace }}
{{- $names := list }}
{{- range $host := list .muster.service $name (print $name "-headless") (print "$(POD_NAME)." $name "-headless") | uniq }}
  {{- range list "" $namespace (print $namespace ".svc") (print $namespace ".svc." $.Values.clusterDomain) }}
    {{- $names = append $names (print $host .) }}
  {{- end }}
{{- end }}
{{- join "," $names }}
{{- end }}

{{/* Refuses values under token that contradict each other, or the running release. */}}
{{- define "muster.checkToken" }}
{{- $token := .Values.token | default dict }}
{{- $name := include "muster.name" . }}
{{- if not $token.enabled }}
  {{- if or $token.existingSecret $token.plainClients $token.extraPort }}
    {{- fail "the values under token have no effect without token.enabled=true" }}
  {{- end }}
{{- else if and .Values.tls.enabled (or $token.plainClients $token.extraPort) }}
  {{- fail "token.plainClients and token.extraPort can't be used with tls.enabled, whose certificate serves all clients" }}
{{- else if has (int $token.extraPort) (list 2379 2380 2381) }}
  {{- fail "token.extraPort: the pods use the ports 2379 to 2381 already; choose another, such as 2479" }}
{{- else if eq (toString $token.existingSecret) (print $name "-cluster") }}
  {{- fail (cat "token.existingSecret: the Secret" $token.existingSecret "belongs to the chart; name your own, or none") }}
{{- else }}
  {{- range .Values.extraEnv }}
    {{- if has .name (list "MUSTER_TOKEN" "MUSTER_TOKEN_FILE") }}
      {{- fail (cat "extraEnv can't set" .name "with token.enabled; name the Secret in token.existingSecret") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $set (gt (int $set.spec.replicas) 0) }}
  {{- $hadToken := false }}
  {{- $hadTLS := false }}
  {{- range (first $set.spec.template.spec.containers).args }}
    {{- $hadToken = or $hadToken (hasPrefix "--token-file=" .) }}
    {{- $hadTLS = or $hadTLS (hasPrefix "--peer-tls-cert=" .) }}
  {{- end }}
  {{- if and $hadToken (not $token.enabled) }}
    {{- /* The first pod gets the token last. Until then, the release can go back. */}}
    {{- $first := lookup "v1" "Pod" .Release.Namespace (print $name "-" (int (dig "spec" "ordinals" "start" 0 $set))) }}
    {{- if or (not $first) (contains "--token-file=" (toJson $first.spec.containers)) }}
      {{- fail (cat "this release uses the token, and its members don't start without it: keep token.enabled=true."
        "To restore a snapshot without the token, scale the StatefulSet to 0 first") }}
    {{- end }}
  {{- else if and $token.enabled (not $hadToken) }}
    {{- if or (ne $hadTLS (not (not .Values.tls.enabled))) (ne (int .Values.replicas) (int $set.spec.replicas)) }}
      {{- fail (cat "the members move to the token one at a time, and must reach each other meanwhile."
        "Set token.enabled first, and change tls.enabled or replicas when all pods have restarted") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
