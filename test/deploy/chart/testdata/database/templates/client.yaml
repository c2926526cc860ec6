{{- $etcd := .Values.etcd }}
{{- $set := contains $etcd.name .Release.Name | ternary .Release.Name (print .Release.Name "-" $etcd.name) -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: client}
data:
  endpoints: >-
    {{- range until (int $etcd.replicaCount) }}
    {{ $set }}-{{ . }}.{{ $set }}-headless.{{ $.Release.Namespace }}.svc.{{ $etcd.clusterDomain }}:{{ $etcd.service.port }}
    {{- end }}
