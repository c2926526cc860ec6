{{/*
Each template includes muster.init first. It replaces .Values by a copy in which Bitnami's values
are translated, so that the parent chart sees no change. It also sets .muster:

  ownFlags  the keys that config had before the translation
  found     the values have a key of files/bitnami.yaml
  aliased   the chart has an alias or a nameOverride
  bitnami   the release replaces Bitnami's chart, so it has that chart's names and defaults
  name      the name of the StatefulSet and of most other objects
  service   the name of the clients' Service, and of the Secret with the root password
  etcd      the name that Bitnami's chart gives to its StatefulSet
  step      the step of a move from etcd: follow, switch or ""
  password  the Secret and the key with the root password; empty without authentication
*/}}
{{- define "muster.init" }}
{{- if not .muster }}
  {{- $_ := set . "Values" (deepCopy (merge dict .Values)) }}
  {{- $_ := set . "muster" (dict "ownFlags" (keys (.Values.config | default dict))) }}
  {{- $table := .Files.Get "files/bitnami.yaml" | fromYaml }}
  {{- include "muster.applyTable" (list . $table.values .Values "") }}
  {{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb|coreos|etcd-development)/etcd$" .Values.image.repository }}
    {{- $_ := set .muster "found" true }}
  {{- end }}
  {{- include "muster.chooseNames" . }}
  {{- if .muster.bitnami }}
    {{- /* Bitnami's chart expands templates in these values. */}}
    {{- range $key, $value := pick .Values "extraEnvVars" "podAnnotations" "podLabels" "commonLabels" }}
      {{- if contains "{{" (toJson $value) }}
        {{- $text := kindIs "string" $value | ternary (print "v:\n" (indent 2 (toString $value))) (toYaml (dict "v" $value)) }}
        {{- $_ := set $.Values $key (tpl $text $ | fromYaml).v }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- include "muster.choosePassword" . }}
  {{- include "muster.translateVariables" (list . $table.variables) }}
  {{- include "muster.translateImage" . }}
  {{- include "muster.translateOthers" . }}
{{- end }}
{{- end }}

{{/*
Sets the names. A subchart has Bitnami's names if it has an alias and one of Bitnami's values.
Earlier versions of this chart refused those values, so their releases keep their names.
A release that has volumes keeps its names whatever its values are.
*/}}
{{- define "muster.chooseNames" }}
{{- $alias := .Values.nameOverride | default .Chart.Name }}
{{- $aliased := ne $alias "muster" }}
{{- $own := include "muster.fullname" (list . "muster") }}
{{- $etcd := include "muster.fullname" (list . (ternary $alias "etcd" $aliased)) }}
{{- /* A move needs a second name, because etcd's pods and claims exist meanwhile. */}}
{{- $second := eq $own $etcd | ternary (print (trunc 45 $own | trimSuffix "-") "-muster") $own }}
{{- $step := (.Values.migration).step | default "" }}
{{- if and (not $step) (contains "moved" (include "muster.owners" (list . $second))) }}
  {{- $step = "switch" }}
{{- end }}
{{- $bitnami := not (empty $step) }}
{{- if and $aliased (not $step) }}
  {{- $bitnami = or (contains "replacement" (include "muster.owners" (list . $etcd)))
    (and .muster.found (not (contains "muster" (include "muster.owners" (list . $own))))) | empty | not }}
{{- end }}
{{- $whole := .Values.fullnameOverride | default (contains $alias .Release.Name | ternary .Release.Name (print .Release.Name "-" $alias)) }}
{{- if and $bitnami $aliased (gt (len $whole) 52) }}
  {{- fail (printf "the name %s is longer than 52 characters: shorten the release's name, or set fullnameOverride" $whole) }}
{{- end }}
{{- $service := ternary $etcd $own $bitnami }}
{{- $_ := merge .muster (dict "bitnami" $bitnami "aliased" $aliased "etcd" $etcd "step" $step
  "service" $service "name" (empty $step | ternary $service $second)) }}
{{- end }}

{{/* The argument lists the root context and a chart's name. Kubernetes can't create pods for more than 52 characters. */}}
{{- define "muster.fullname" }}
{{- $release := (first .).Release.Name }}
{{- $name := contains (last .) $release | ternary $release (print $release "-" (last .)) }}
{{- (first .).Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/*
Returns a word for the StatefulSet of the given name or, if there is none, for each of its claims.
The argument lists the root context and the name. `helm template` finds nothing.

  muster              made by this chart, with its own names
  replacement, moved  made by this chart in place of Bitnami's, without or with a move
  etcd                made by another chart for this release
  unknown             made by somebody else
*/}}
{{- define "muster.owners" }}
{{- $release := (first .).Release }}
{{- $claims := list }}
{{- with lookup "apps/v1" "StatefulSet" $release.Namespace (last .) }}
  {{- $claim := .spec.volumeClaimTemplates | default (list dict) | first }}
  {{- $claims = list (dict "labels" .spec.selector.matchLabels "annotations" ($claim.metadata).annotations) }}
{{- else }}
  {{- /* An upgrade of a running muster needs no right to list claims. */}}
  {{- $own := lookup "apps/v1" "StatefulSet" $release.Namespace (include "muster.fullname" (list (first $) "muster")) }}
  {{- $runs := eq (dig "spec" "selector" "matchLabels" "app.kubernetes.io/name" "" $own) "muster" }}
  {{- range (and (not $runs) (lookup "v1" "PersistentVolumeClaim" $release.Namespace "").items) | default list }}
    {{- if regexMatch (printf "^data-%s-[0-9]+$" (last $)) .metadata.name }}
      {{- $claims = append $claims .metadata }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $claims }}
  {{- $labels := .labels | default dict }}
  {{- if eq (get $labels "app.kubernetes.io/name") "muster" }}
    {{- get (.annotations | default dict) "muster/origin" | default "muster" }}
  {{- else }}
    {{- eq (get $labels "app.kubernetes.io/instance") $release.Name | ternary "etcd" "unknown" }}
  {{- end }}
  {{- " " }}
{{- end }}
{{- end }}
