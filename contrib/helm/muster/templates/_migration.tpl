{{/* The step of a move that the running StatefulSet was last upgraded to, or "". */}}
{{- define "muster.runningStep" }}
{{- dig "metadata" "annotations" "muster/migration-step" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace .muster.name) }}
{{- end }}

{{/* Refuses what would give the clients of an etcd an empty cluster, or steps of a move in the wrong order. */}}
{{- define "muster.checkMigration" }}
{{- $m := .muster }}
{{- $step := (.Values.migration).step | default "" }}
{{- $running := include "muster.runningStep" . }}
{{- $etcd := include "muster.owners" (list . $m.etcd) }}
{{- $own := include "muster.owners" (list . $m.name) }}
{{- $etcdRuns := and (contains "etcd" $etcd) (lookup "apps/v1" "StatefulSet" .Release.Namespace $m.etcd) }}
{{- $page := "See docs/from-etcd/helm-migration.md." }}
{{- $steps := "upgrade with migration.step=follow, and then with migration.step=switch." }}
{{- /* An upgrade can fail after its hook has switched, and before it has changed the StatefulSet. */}}
{{- $tried := and (eq $running "follow") (lookup "batch/v1" "Job" .Release.Namespace (print $m.name "-switch")) | default dict }}
{{- $finished := and (dig "status" "succeeded" 0 $tried) (ge $tried.metadata.creationTimestamp
  (lookup "apps/v1" "StatefulSet" .Release.Namespace $m.name).metadata.creationTimestamp) }}
{{- if or (and $finished (ne $step "switch")) (and (eq $running "switch") (eq $step "follow")) }}
  {{- fail (cat "migration.step: the clients have switched to muster, so keep the step at switch, and don't roll back." $page) }}
{{- else if eq $step "follow" }}
  {{- if not $etcdRuns }}
    {{- fail (cat "migration.step=follow needs `helm upgrade` of a release that has etcd's StatefulSet" (print $m.etcd ".") $page) }}
  {{- else if and $own (not $running) }}
    {{- fail (printf "migration.step=follow needs a new cluster, but the StatefulSet %s or its claims data-%s-N exist. %s"
      $m.name $m.name "If an earlier move has left them, and etcd has the current data, delete them.") }}
  {{- end }}
{{- else if eq $running "follow" }}
  {{- $copy := lookup "batch/v1" "Job" .Release.Namespace (print $m.name "-follow") }}
  {{- if not $step }}
    {{- fail (cat "a move from etcd is under way: set migration.step to follow or switch, or go back." $page) }}
  {{- else if not (or (dig "status" "succeeded" 0 $copy) $tried) }}
    {{- fail (printf "migration.step=switch: the Job %s-follow has not succeeded. Read its log, and repeat migration.step=follow." $m.name) }}
  {{- end }}
{{- else if or $running (contains "muster" $own) }}
  {{- /* The release has its own data already. */}}
  {{- if and $step (not $running) }}
    {{- fail (cat "migration.step: this release runs muster already, as" $m.name) }}
  {{- end }}
{{- else if or $m.bitnami $m.aliased .Values.fullnameOverride .Chart.IsRoot }}
  {{- if $etcdRuns }}
    {{- fail (cat "this release runs etcd in the StatefulSet" (print $m.etcd ",") "and muster would start without its data. To move the data," $steps $page) }}
  {{- else if or (contains "etcd" $etcd) (and $m.bitnami (contains "unknown" $etcd) (not (regexMatch "replacement|moved" $own))) }}
    {{- fail (cat (printf "the claims data-%s-N may hold etcd's data, and muster would start without it." $m.etcd)
      "To keep the data, install the release with etcd's chart again; then" $steps
      "If a move is finished, or you don't need the data, delete these claims." $page) }}
  {{- end }}
{{- end }}

{{- if and $m.step (ne $running "switch") (or (eq $step "follow") $running) (or .Values.tls.enabled (.Values.token).enabled) }}
  {{- fail "migration.step: set tls.enabled or token.enabled after the move" }}
{{- end }}

{{- /* Milvus computes the names of the pods from the value "name". */}}
{{- $name := .Values.name | default "" }}
{{- if and $name $m.bitnami (or $m.step (not (or .Values.fullnameOverride .Values.nameOverride))) }}
  {{- $pods := eq $step "follow" | ternary $m.etcd $m.name }}
  {{- if ne $pods (contains $name .Release.Name | ternary .Release.Name (print .Release.Name "-" $name)) }}
    {{- fail (printf "name: the parent chart must connect to the pods %s-N, so set name=%s" $pods (trimPrefix (print .Release.Name "-") $pods)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The client addresses of a StatefulSet's pods. The argument lists the root context, its name and its replicas. */}}
{{- define "muster.endpoints" }}
{{- $root := first . }}
{{- $name := index . 1 }}
{{- range $i := until (int (last .)) }}
  {{- if $i }},{{ end }}
  {{- printf "%s-%d.%s-headless.%s.svc.%s:2379" $name $i $name $root.Release.Namespace $root.Values.clusterDomain }}
{{- end }}
{{- end }}

{{/* A hook that runs `muster migrate`. The argument lists the root context, the hook, more fields of the Job, and arguments. */}}
{{- define "muster.migrationJob" }}
{{- $root := first . }}
{{- $v := $root.Values -}}
apiVersion: batch/v1
kind: Job
{{ include "muster.metadata" (list $root (print "-" $root.muster.step)) }}
  annotations:
    helm.sh/hook: {{ index . 1 }}
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- index . 2 | toYaml | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "muster.migrationSelector" $root | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{ toJson $v.podSecurityContext }}
      {{- range $key, $value := pick $v "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      containers:
        - name: migrate
          {{- include "muster.image" $root | nindent 10 }}
          command: [muster, migrate]
          args:
            {{- last . | toYaml | nindent 12 }}
            - --endpoint={{ include "muster.endpoints" (list $root $root.muster.name $v.replicas) }}
            - --timeout=30s
          {{- with include "muster.rootUser" $root }}
          env:
            {{- trim . | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson $v.resources }}
          securityContext: {{ toJson $v.securityContext }}
{{- end }}

{{- define "muster.migrationSelector" -}}
app.kubernetes.io/name: muster-migration
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
