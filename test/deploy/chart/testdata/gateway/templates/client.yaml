{{- $etcd := .Values.etcd }}
{{- $host := printf "%s-etcd.%s.svc.%s" .Release.Name .Release.Namespace $etcd.clusterDomain -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: client}
data:
  endpoints: http://{{ $etcd.fullnameOverride | default $host }}:{{ $etcd.service.port }}
  {{- if $etcd.auth.rbac.create }}
  secret: {{ include "common.names.fullname" .Subcharts.etcd }}
  {{- end }}
