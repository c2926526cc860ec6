{{- include "muster.init" . }}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "muster.metadata" (list . "") }}
spec:
  podSelector:
    matchLabels:
      {{- include "muster.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Members of release 0.2.0 also use each other's client port, for muster status.
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels:
              {{- include "muster.selector" . | nindent 14 }}
    {{- if .muster.step }}
    - ports: [{port: 2379}]
      from:
        - podSelector:
            matchLabels:
              {{- include "muster.migrationSelector" . | nindent 14 }}
    {{- end }}
    {{- if not (and .muster.password (eq .muster.step "follow")) }}
    - ports: [{port: 2379}{{ with (.Values.token).extraPort }}, {port: {{ . }}}{{ end }}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    - ports: [{port: 2381}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
