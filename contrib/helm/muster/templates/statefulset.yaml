{{- include "muster.init" . }}
{{- $name := include "muster.name" . }}
{{- $tls := .Values.tls }}
{{- if eq (int .Values.replicas) 2 }}
{{- fail (print (empty .Values.replicaCount | ternary "replicas" "replicaCount") ": two members survive no more failures than one; use 1 or 3") }}
{{- end }}
{{- if and (not $tls.enabled) (or $tls.clientAuth $tls.serverSecret $tls.peerSecret $tls.certManager.issuerRef) }}
{{- fail "the values under tls have no effect without tls.enabled=true" }}
{{- end }}
{{- include "muster.checkMigration" . }}
{{- include "muster.checkToken" . }}
{{- include "muster.checkBackup" . }}
{{- $pod := include "muster.pod" . }}
{{- include "muster.checkOpen" . }}
{{- $checksum := fromYaml $pod | toJson | sha256sum }}
{{- include "muster.checkRollout" (list . $checksum) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "muster.metadata" (list . "") }}
  annotations:
    checksum/pod-template: {{ $checksum | quote }}
    {{- if .muster.bitnami }}
    muster/mode: {{ .muster.mode }}
    {{- end }}
    {{- with .muster.step }}
    muster/migration-step: {{ . }}
    {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No pod is ready without a quorum, so the pods must start together.
  podManagementPolicy: Parallel
  {{- if (.Values.persistentVolumeClaimRetentionPolicy).enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain
    whenDeleted: {{ .Values.persistentVolumeClaimRetentionPolicy.whenDeleted | default "Retain" }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "muster.selector" . | nindent 6 }}
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- $annotations := .Values.persistence.annotations | default dict }}
        {{- if .muster.bitnami }}
          {{- /* muster.owners reads this from the claims, which outlast the release. */}}
          {{- $_ := set $annotations "muster/origin" (empty .muster.step | ternary "replacement" "moved") }}
        {{- end }}
        {{- range $key, $value := dict "annotations" $annotations "labels" .Values.persistence.labels }}
        {{- if $value }}
        {{ $key }}: {{ toJson $value }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        {{- with .Values.persistence.selector }}
        selector: {{ toJson . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
