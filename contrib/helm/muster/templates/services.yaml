apiVersion: v1
kind: Service
{{ include "muster.metadata" (list . "") }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "muster.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    {{- with (.Values.token).extraPort }}
    - {name: client-tls, port: {{ . }}, targetPort: client-tls}
    {{- end }}
---
apiVersion: v1
kind: Service
{{ include "muster.metadata" (list . "-headless") }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # A pod needs its DNS name before it is ready, and while it stops.
  publishNotReadyAddresses: true
  selector:
    {{- include "muster.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    {{- with (.Values.token).extraPort }}
    - {name: client-tls, port: {{ . }}, targetPort: client-tls}
    {{- end }}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
