{{- include "muster.init" . }}
{{- $service := .Values.service }}
{{- $external := ne $service.type "ClusterIP" }}
{{- /* While muster follows etcd, the clients' Service is still etcd's. */}}
{{- if ne .muster.step "follow" -}}
apiVersion: v1
kind: Service
{{ include "muster.metadataNamed" (list . .muster.service) }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- $fields := pick $service "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if $external }}
    {{- $fields = merge $fields (pick $service "externalTrafficPolicy") }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
    {{- $fields = merge $fields (pick $service "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}
  {{- end }}
  {{- range $key, $value := $fields }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "muster.selector" . | nindent 4 }}
  ports:
    - name: {{ $service.clientPortNameOverride | default "client" }}
      port: 2379
      targetPort: client
      {{- with and $external (or ($service.nodePorts).client ($service.nodePorts).clientPort) }}
      nodePort: {{ int . }}
      {{- end }}
    {{- with (.Values.token).extraPort }}
    - {name: client-tls, port: {{ . }}, targetPort: client-tls}
    {{- end }}
{{- end }}
{{- if .muster.step }}
---
# For clients that compute the address from the name of the StatefulSet.
apiVersion: v1
kind: Service
{{ include "muster.metadata" (list . "") }}
spec:
  selector:
    {{- include "muster.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
{{- end }}
---
apiVersion: v1
kind: Service
{{ include "muster.metadata" (list . "-headless") }}
    app.kubernetes.io/component: headless
  {{- with ($service.headless).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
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
