{{- include "muster.init" . }}
{{- $etcd := .muster.etcd }}
{{- if eq .muster.step "follow" }}
{{- /*
Helm deletes the objects that a release no longer has. So this step renders etcd's objects as they
are, and the next step lets Helm delete them.
*/}}
{{- range list "apps/v1 StatefulSet " "v1 Service " "v1 Service -headless" "v1 ServiceAccount " "v1 Secret " "v1 Secret -jwt-token"
  "v1 ConfigMap -configuration" "v1 ConfigMap -scripts" "policy/v1 PodDisruptionBudget " "networking.k8s.io/v1 NetworkPolicy " }}
{{- $part := splitList " " . }}
{{- $object := lookup (first $part) (index $part 1) $.Release.Namespace (print $etcd (last $part)) }}
{{- $rendered := and (eq . "v1 Secret ") $.muster.password (not $.muster.password.existing) }}
{{- if and (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $object) $.Release.Name) (not $rendered) }}
---
{{ set (omit $object "status" "secrets") "metadata" (pick $object.metadata "name" "namespace" "labels" "annotations") | toYaml }}
{{- end }}
{{- end }}
---
{{- $replicas := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $etcd) }}
{{- /* The first attempts fail if the pods have not founded their cluster yet. */}}
{{ include "muster.migrationJob" (list . "post-upgrade" (dict "backoffLimit" 6)
  (list (print "--from=" (include "muster.endpoints" (list . $etcd $replicas))))) }}
{{- else if and .muster.step (or (eq (include "muster.runningStep" .) "follow") (not (include "muster.owners" (list . .muster.name)))) }}
{{- /*
Helm changes the Service and deletes etcd only after this hook has succeeded. The hook must not
stop etcd's writes after Helm has given up, so it has one attempt and a deadline. If there is no
move to finish, the hook fails, which also protects tools that use `helm template`.
*/}}
{{- $wait := (.Values.migration).waitSeconds | default 120 | int }}
{{- $args := list "finish" "--lease-grace=1m" (printf "--wait=%ds" $wait) }}
{{- if kindIs "bool" (.Values.migration).stopWrites }}
{{- $args = append $args (printf "--stop-writes=%t" .Values.migration.stopWrites) }}
{{- end }}
{{ include "muster.migrationJob" (list . "pre-install,pre-upgrade" (dict "backoffLimit" 0 "activeDeadlineSeconds" (add $wait 120)) $args) }}
{{- end }}
