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
