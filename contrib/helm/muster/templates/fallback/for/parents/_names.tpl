{{/*
APISIX finds the Secret with the root password by this template, which came with Bitnami's chart.
Templates are global, and the definition with the shortest path wins. This file is in a deep
directory, so that other subcharts keep their own definition.
*/}}
{{- define "common.names.fullname" }}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (print .Release.Name "-" $chart) }}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* RisingWave finds the root password by these two templates. */}}
{{- define "etcd.secretName" }}
{{- ((.Values.auth).rbac).existingSecret | default (include "common.names.fullname" .) }}
{{- end }}

{{- define "etcd.secretPasswordKey" }}
{{- and ((.Values.auth).rbac).existingSecret .Values.auth.rbac.existingSecretPasswordKey | default "etcd-root-password" }}
{{- end }}
