{{/* Returns "true" if these values let clients in without a certificate or a password. */}}
{{- define "muster.open" }}
{{- $v := .Values }}
{{- $certificates := $v.tls.enabled | ternary $v.tls.clientAuth (and ($v.token).enabled (not $v.token.plainClients)) }}
{{- if not (or $certificates .muster.password) }}true{{ end }}
{{- end }}

{{/*
Refuses an open client port unless the values ask for one. The pods would found no cluster, and a
running cluster would admit no new pod. The token can't be the default, because `helm template`
doesn't see a running release, whose clients would be locked out.
*/}}
{{- define "muster.checkOpen" }}
{{- $v := .Values }}
{{- $allowed := has (get ($v.config | default dict) "allow-unauthenticated" | toString | lower) (list "true" "t" "1") }}
{{- if and (include "muster.open" .) (not (or $allowed ($v.token).plainClients)) }}
  {{- $set := print "  --set " (.Chart.IsRoot | ternary "" (print .Chart.Name ".")) }}
  {{- $text := list "with these values, anyone who reaches the client port could read and change all data."
    "For a new installation, add one of these:" }}
  {{- if $v.tls.enabled }}
    {{- $text = append $text (print $set "tls.clientAuth=true  # clients need a certificate") }}
  {{- else if not .muster.bitnami }}
    {{- $text = append $text (print $set "token.enabled=true  # TLS; clients need a certificate of the cluster") }}
  {{- end }}
  {{- fail (concat $text (list
    (print $set "auth.rbac.create=true" (trimPrefix " " $set) "auth.rbac.rootPassword=$(openssl rand -hex 16)  # clients need a password")
    "For a running release, whose clients must keep their access, or on a network that you trust, add:"
    (print $set "config.allow-unauthenticated=true")) | join "\n") }}
{{- end }}
{{- end }}

{{/*
Returns "true" if there is a NetworkPolicy, and networkPolicy.clientsFrom has its default. The list
was the default of earlier charts, and stays after `helm upgrade --reuse-values`.
*/}}
{{- define "muster.defaultClients" }}
{{- with .Values.networkPolicy }}
  {{- if and .enabled (has (toJson .clientsFrom) (list `"auto"` `[{"podSelector":{}}]`)) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The "from" of the NetworkPolicy's rule for clients, in JSON. An empty list admits everybody. */}}
{{- define "muster.clientsFrom" }}
{{- $policy := .Values.networkPolicy }}
{{- $allow := toString $policy.allowExternal }}
{{- if not (include "muster.defaultClients" .) }}
  {{- kindIs "slice" $policy.clientsFrom | ternary $policy.clientsFrom list | toJson }}
{{- else if eq $allow "false" -}}
  [{"podSelector": {"matchLabels": {"{{ .muster.service }}-client": "true"}}}]
{{- else if or (eq $allow "true") (and (eq .muster.mode "bitnami") (kindIs "string" $policy.clientsFrom)) -}}
  []
{{- else -}}
  [{"podSelector": {}}]
{{- end }}
{{- end }}

{{/*
Refuses a move that would admit other clients than etcd does, unless the values ask for that.
The same values don't always give the same access: Bitnami's chart had no NetworkPolicy by default
before version 9.11, and metrics.enabled opens its client port to everybody.
*/}}
{{- define "muster.checkAccess" }}
{{- $m := .muster }}
{{- $namespace := .Release.Namespace }}
{{- if and $m.step (eq $m.mode "bitnami") (include "muster.defaultClients" .) (ne (toString .Values.networkPolicy.allowExternal) "true")
  (lookup "apps/v1" "StatefulSet" $namespace $m.etcd) }}
  {{- $open := false }}
  {{- $cause := printf "the NetworkPolicy %s admits only some clients to etcd" $m.etcd }}
  {{- with lookup "networking.k8s.io/v1" "NetworkPolicy" $namespace $m.etcd }}
    {{- range .spec.ingress }}
      {{- $open = or $open (and (not .from) (or (not .ports) (contains `"port":2379` (toJson .ports)))) }}
    {{- end }}
  {{- else }}
    {{- $open = true }}
    {{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" $namespace "").items }}
      {{- if and (ne .metadata.name $m.name) (has "Ingress" .spec.policyTypes) }}
        {{- $open = false }}
        {{- $cause = printf "the NetworkPolicy %s may limit the clients of etcd" .metadata.name }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $from := include "muster.clientsFrom" . }}
  {{- $advice := "Set networkPolicy.allowExternal=true to admit all, or list the clients in networkPolicy.clientsFrom." }}
  {{- if and $open (ne $from "[]") }}
    {{- fail (cat "etcd admits all clients, but with these values muster would not." $advice
      "To admit this namespace only, set mode=bitnami-namespace.") }}
  {{- else if and (not $open) (eq $from "[]") }}
    {{- fail (cat (print $cause ",") "but with these values muster would admit all." $advice) }}
  {{- end }}
{{- end }}
{{- end }}
