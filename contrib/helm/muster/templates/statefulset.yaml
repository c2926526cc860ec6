{{- $name := include "muster.name" . }}
{{- $tls := .Values.tls }}
{{- if eq (int .Values.replicas) 2 }}
{{- fail "replicas: two members survive no more failures than one; use 1 or 3" }}
{{- end }}
{{- if and (not $tls.enabled) (or $tls.clientAuth $tls.serverSecret $tls.peerSecret $tls.certManager.issuerRef) }}
{{- fail "the values under tls have no effect without tls.enabled=true" }}
{{- end }}
{{- include "muster.checkToken" . }}
{{- include "muster.checkBackup" . }}
{{- $pod := include "muster.pod" . }}
{{- $checksum := fromYaml $pod | toJson | sha256sum }}
{{- include "muster.checkRollout" (list . $checksum) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "muster.metadata" (list . "") }}
  annotations:
    checksum/pod-template: {{ $checksum | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No pod is ready without a quorum, so the pods must start together.
  podManagementPolicy: Parallel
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
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
