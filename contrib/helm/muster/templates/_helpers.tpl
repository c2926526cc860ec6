{{/* The name of the StatefulSet. A parent chart may call this template, also with its own context. */}}
{{- define "muster.name" -}}
{{- if and .Files (.Files.Get "files/bitnami.yaml") }}{{ include "muster.init" . }}{{ end -}}
{{- (.muster).name | default (include "muster.fullname" (list . "muster")) -}}
{{- end }}

{{/* The domain in which each pod has its DNS name. */}}
{{- define "muster.domain" -}}
{{ include "muster.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The scheme of port 2379. After `helm upgrade --reuse-values` from an earlier chart, .Values.token is nil. */}}
{{- define "muster.scheme" -}}
{{ if or .Values.tls.enabled (and (.Values.token).enabled (not .Values.token.plainClients)) }}https{{ else }}http{{ end }}
{{- end }}

{{/* A parent may have the chart under several aliases. Releases with muster's own names can't change their selector. */}}
{{- define "muster.selector" -}}
app.kubernetes.io/name: muster
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- if (.muster).bitnami }}
muster/statefulset: {{ .muster.name | quote }}
{{- end }}
{{- end }}

{{/* The metadata of an object, ending with its labels. The argument lists the root context and a suffix for the name. */}}
{{- define "muster.metadata" -}}
{{- include "muster.metadataNamed" (list (first .) (print (include "muster.name" (first .)) (last .))) }}
{{- end }}

{{/* Like muster.metadata, but the argument has the whole name. */}}
{{- define "muster.metadataNamed" -}}
{{- $root := first . -}}
metadata:
  name: {{ last . | quote }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "muster.selector" $root | nindent 4 }}
    {{- with omit ($root.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- define "muster.image" -}}
{{- with .Values.image -}}
image: {{ print .repository (empty .digest | ternary (print ":" (.tag | default $.Chart.AppVersion)) (print "@" .digest)) | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
{{- end }}

{{/* The variables with which muster's commands log in as root, or "" without a root password. */}}
{{- define "muster.rootUser" }}
{{- with .muster.password }}
- name: ROOT_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ quote .secret }}, key: {{ quote .key }}}}
- {name: MUSTER_USER, value: "root:$(ROOT_PASSWORD)"}
{{- end }}
{{- end }}

{{- define "muster.antiAffinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "muster.selector" . | fromYaml)) -}}
{{- if eq .Values.antiAffinity "required" -}}
requiredDuringSchedulingIgnoredDuringExecution:
  - {{ toJson $term }}
{{- else -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 100
    podAffinityTerm: {{ toJson $term }}
{{- end }}
{{- end }}
