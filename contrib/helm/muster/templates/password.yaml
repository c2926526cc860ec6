{{- include "muster.init" . }}
{{- if and .muster.password (not .muster.password.existing) }}
{{- $name := .muster.password.secret }}
{{- $given := ((.Values.auth).rbac).rootPassword | default "" }}
{{- /* Helm reads a password of digits as a number. */}}
{{- $given = kindIs "string" $given | ternary $given (toJson $given) }}
{{- $stored := dig "data" .muster.password.key "" (lookup "v1" "Secret" .Release.Namespace $name) | b64dec }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .muster.name }}
{{- if gt (len $given) 72 }}
  {{- fail "auth.rbac.rootPassword has more than 72 bytes" }}
{{- else if and $given $stored (ne $given $stored) (or $running .muster.step) }}
  {{- fail (join "\n" (list
    "auth.rbac.rootPassword differs from the running cluster's, and a new value doesn't change the password."
    "To change it, run these commands, and repeat the upgrade. If the cluster has the new one already, skip the first."
    (printf "  kubectl -n %s exec -it %s-0 -- muster user passwd root" .Release.Namespace .muster.name)
    (printf "  kubectl -n %s delete secret %s" .Release.Namespace $name))) }}
{{- else if and (not $given) (not $stored) (contains "--root-password-file=" (toJson $running)) }}
  {{- fail (cat "the cluster has a root password, but the Secret" $name "doesn't; set auth.rbac.rootPassword or auth.rbac.existingSecret") }}
{{- end -}}
apiVersion: v1
kind: Secret
{{ include "muster.metadataNamed" (list . $name) }}
  annotations:
    # The volumes outlast the release, and need this password.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{ .muster.password.key }}: {{ coalesce $given $stored (randAlphaNum 24) | b64enc | quote }}
{{- end }}
