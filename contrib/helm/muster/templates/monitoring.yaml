{{- include "muster.init" . }}
{{- /* The directory files has generated copies of the files in contrib/monitoring. */}}
{{- $m := .Values.monitoring }}
{{- $job := $m.job | default (printf "muster/%s/%s" .Release.Namespace (include "muster.name" .)) }}
{{- if and $m.podMonitor.enabled $m.serviceMonitor.enabled }}
{{- fail "monitoring: enable either podMonitor or serviceMonitor; with both, each member would be scraped twice" }}
{{- end }}
{{- if or $m.podMonitor.enabled $m.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ ternary "PodMonitor" "ServiceMonitor" $m.podMonitor.enabled }}
{{ include "muster.metadata" (list . "") }}
    {{- with $m.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "muster.selector" . | nindent 6 }}
      {{- if $m.serviceMonitor.enabled }}
      app.kubernetes.io/component: headless
      {{- end }}
  {{ ternary "podMetricsEndpoints" "endpoints" $m.podMonitor.enabled }}:
    - port: metrics
      interval: {{ $m.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        # A pod keeps its name when its address changes.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if $m.prometheusRule.enabled }}
{{- $rules := .Files.Get "files/alerts.yaml" }}
{{- /* If the job is known, the rules are limited to it, so that two releases don't raise each alert twice. */}}
{{- if or $m.job $m.podMonitor.enabled $m.serviceMonitor.enabled }}
{{- $rules = replace `job=~".*muster.*"` (printf "job=%q" $job) $rules }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "muster.metadata" (list . "") }}
    {{- with $m.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- fromYaml $rules | toYaml | nindent 2 }}
{{- end }}
{{- if $m.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "muster.metadata" (list . "-dashboard") }}
    {{- with $m.dashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  muster.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
