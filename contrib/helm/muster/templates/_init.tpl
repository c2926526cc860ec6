{{/*
Each template includes muster.init first. It replaces .Values by a copy in which Bitnami's values
are translated, so that the parent chart sees no change. It also sets .muster:

  ownFlags  the keys that config had before the translation
  known     the contents of files/known.yaml
  unknown   the path of a value that neither chart has
  found     the paths of Bitnami's values that are set
  aliased   the chart has an alias or a nameOverride
  mode      muster, bitnami or bitnami-namespace; see values.yaml
  bitnami   the mode is one of the two with Bitnami's names
  name      the name of the StatefulSet and of most other objects
  service   the name of the clients' Service, and of the Secret with the root password
  etcd      the name that Bitnami's chart gives to its StatefulSet
  step      the step of a move from etcd: follow, switch or ""
  password  the Secret and the key with the root password; empty without authentication
*/}}
{{- define "muster.init" }}
{{- if not .muster }}
  {{- $_ := set . "Values" (deepCopy (merge dict .Values)) }}
  {{- $_ := set . "muster" (dict "ownFlags" (keys (.Values.config | default dict)) "found" list
    "known" (.Files.Get "files/known.yaml" | fromYaml)) }}
  {{- $table := .Files.Get "files/bitnami.yaml" | fromYaml }}
  {{- include "muster.applyTable" (list . $table.values .Values "") }}
  {{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb|coreos|etcd-development)/etcd$" .Values.image.repository }}
    {{- $_ := set .muster "found" (append .muster.found "image.repository") }}
  {{- end }}
  {{- include "muster.chooseMode" . }}
  {{- if .muster.bitnami }}
    {{- /* Bitnami's chart expands templates in these values. */}}
    {{- range $key, $value := pick .Values "extraEnvVars" "podAnnotations" "podLabels" "commonLabels"
      "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints" "extraVolumes" "extraVolumeMounts" }}
      {{- if contains "{{" (toJson $value) }}
        {{- $text := kindIs "string" $value | ternary (print "v:\n" (indent 2 (toString $value))) (toYaml (dict "v" $value)) }}
        {{- $_ := set $.Values $key (tpl $text $ | fromYaml).v }}
      {{- end }}
    {{- end }}
  {{- else if .muster.unknown }}
    {{- /* Bitnami's chart ignores unknown values, and parent charts keep their own among them. */}}
    {{- fail (printf "%s is unknown; values.yaml lists the values. Only Bitnami's modes ignore other values" .muster.unknown) }}
  {{- end }}
  {{- include "muster.choosePassword" . }}
  {{- include "muster.translateVariables" (list . $table.variables) }}
  {{- include "muster.translateImage" . }}
  {{- include "muster.translateOthers" . }}
{{- end }}
{{- end }}

{{/*
Sets the mode and the names. An installed release keeps its mode. Otherwise the value "mode" decides,
and may be left out only if nothing suggests that the chart replaces Bitnami's.
*/}}
{{- define "muster.chooseMode" }}
{{- $alias := .Values.nameOverride | default .Chart.Name }}
{{- $aliased := ne $alias "muster" }}
{{- $own := include "muster.fullname" (list . "muster") }}
{{- $etcd := include "muster.fullname" (list . (ternary $alias "etcd" $aliased)) }}
{{- $_ := merge .muster (dict "aliased" $aliased "etcd" $etcd) }}
{{- /* A move needs a second name, because etcd's pods and claims exist meanwhile. */}}
{{- $second := eq $own $etcd | ternary (print (trunc 45 $own | trimSuffix "-") "-muster") $own }}
{{- $step := (.Values.migration).step | default "" }}
{{- if and (not $step) (contains "moved" (include "muster.owners" (list . $second))) }}
  {{- $step = "switch" }}
{{- end }}
{{- $name := empty $step | ternary $etcd $second }}
{{- $owners := include "muster.owners" (list . $name) }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- /* For a dependency without an alias, the name $etcd may belong to another dependency. */}}
{{- $mayReplace := or $step $aliased .Chart.IsRoot (ne .Chart.Name "muster") }}

{{- /* The modes that the release can have, and the one that it has if "mode" is not set. */}}
{{- $modes := list "bitnami" "bitnami-namespace" }}
{{- $default := "" }}
{{- $recorded := dig "metadata" "annotations" "muster/mode" "" $set }}
{{- $hasOwn := contains "muster" (include "muster.owners" (list . $own)) }}
{{- if and $step (or (eq $step "follow") (eq (dig "metadata" "annotations" "muster/migration-step" "" $set) "follow")) }}
  {{- /* Until the switch, the clients use etcd. muster.checkAccess compares their access with the mode. */}}
  {{- $default = $recorded | default "bitnami" }}
{{- else if and $mayReplace (regexMatch "replacement|moved" $owners) (or $step $aliased (not $hasOwn)) }}
  {{- /* Earlier charts recorded no mode. Claims alone don't tell the two modes apart. */}}
  {{- if $set }}{{ $modes = list ($recorded | default "bitnami-namespace") }}{{ end }}
{{- else if $step }}
  {{- /* muster.checkMigration refuses a switch that finds etcd instead of a move. */}}
  {{- if or $hasOwn (contains "etcd" (include "muster.owners" (list . $etcd))) }}{{ $default = "bitnami" }}{{ end }}
{{- else if $hasOwn }}
  {{- $modes = list "muster" }}
{{- else }}
  {{- $modes = append $modes "muster" }}
  {{- if and $aliased (contains "etcd" $owners) }}
    {{- /* muster.checkMigration refuses a release that has etcd's data, and names the steps. */}}
    {{- $default = "bitnami" }}
  {{- else if not (include "muster.modeInDoubt" .) }}
    {{- $default = "muster" }}
  {{- end }}
{{- end }}
{{- $mode := .Values.mode | default (eq (len $modes) 1 | ternary (first $modes) $default) }}

{{- $key := print (.Chart.IsRoot | ternary "" (print .Chart.Name ".")) "mode" }}
{{- if not $mode }}
  {{- $lines := dict
    "bitnami" (printf "the Service %s, a root password by default, clients from anywhere, as with Bitnami's chart" $etcd)
    "bitnami-namespace" (printf "the Service %s, a root password by default, clients from this namespace only" $etcd)
    "muster" (printf "the Service %s, no password by default, clients from this namespace only" $own) }}
  {{- $text := list (printf "set %s, because these values don't tell which names and access the release needs:" $key) }}
  {{- range $modes }}
    {{- $text = append $text (printf "  %s=%s: %s" $key . (get $lines .)) }}
  {{- end }}
  {{- $earlier := or (not (has "muster" $modes)) (and $aliased .muster.found) | empty | ternary "muster" "bitnami-namespace" }}
  {{- fail (append $text (printf "If an earlier version of muster's chart has installed the release with these values, set %s=%s to keep both."
    $key $earlier) | join "\n") }}
{{- else if not (has $mode $modes) }}
  {{- fail (cat (printf "%s=%s would change the names or the access of this release: set %s=%s." $key $mode $key (join " or " $modes))
    "To admit other clients, use networkPolicy.allowExternal or networkPolicy.clientsFrom.") }}
{{- else if and (ne $mode "muster") (not $mayReplace) }}
  {{- fail (printf "%s=%s: give the dependency the alias etcd in Chart.yaml" $key $mode) }}
{{- end }}

{{- $bitnami := ne $mode "muster" }}
{{- $whole := .Values.fullnameOverride | default (contains $alias .Release.Name | ternary .Release.Name (print .Release.Name "-" $alias)) }}
{{- if and $bitnami $aliased (gt (len $whole) 52) }}
  {{- fail (printf "the name %s is longer than 52 characters: shorten the release's name, or set fullnameOverride" $whole) }}
{{- end }}
{{- $_ := merge .muster (dict "mode" $mode "bitnami" $bitnami "step" $step
  "service" (ternary $etcd $own $bitnami) "name" (ternary $name $own $bitnami)) }}
{{- end }}

{{/* Returns "true" if the values may have been written for Bitnami's chart. That only leads to a refusal. */}}
{{- define "muster.modeInDoubt" }}
{{- $v := .Values }}
{{- $doubt := and $v.fullnameOverride (contains "etcd" (cat $v.fullnameOverride .Release.Name)) }}
{{- if .muster.aliased }}
  {{- $doubt = or .muster.found $v.fullnameOverride (contains "etcd" ($v.nameOverride | default .Chart.Name)) }}
{{- end }}
{{- range .muster.found }}
  {{- /* The manual gives these values for the mode muster too. */}}
  {{- $doubt = or $doubt (not (regexMatch `^(auth\.rbac\.|migration\.|nameOverride|networkPolicy\.allowExternal$)` .)) }}
{{- end }}
{{- $exposed := and (ne $v.service.type "ClusterIP") (include "muster.defaultClients" .) (not (kindIs "bool" $v.networkPolicy.allowExternal)) }}
{{- if and (or $doubt $exposed) (ne (toString $v.nameOverride) "muster") }}true{{ end }}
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
