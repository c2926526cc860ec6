{{/* The pod template of the StatefulSet. */}}
{{- define "muster.pod" }}
{{- $name := include "muster.name" . }}
{{- $tls := .Values.tls }}
{{- $token := .Values.token | default dict }}
{{- $tokenFile := empty $token.existingSecret | ternary "/var/lib/muster/token" "/etc/muster/token/token" }}
{{- $backup := .Values.backup | default dict }}
{{- $s3 := $backup.s3 | default dict }}
{{- $host := print "$(POD_NAME)." (include "muster.domain" .) }}
{{- $url := printf "%s://%s:2379" (include "muster.scheme" .) $host }}
{{- /* A move needs a cluster without users, and copies etcd's. */}}
{{- $password := and (ne .muster.step "follow") .muster.password }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if not (or $affinity.podAntiAffinity (eq .Values.antiAffinity "none")) }}
{{- $_ := set $affinity "podAntiAffinity" (include "muster.antiAffinity" . | fromYaml) }}
{{- end -}}
metadata:
  labels:
    {{- merge (include "muster.selector" . | fromYaml) (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
    {{- if .muster.step }}
    # etcd's NetworkPolicy may admit only pods with this label.
    {{ .muster.etcd }}-client: "true"
    {{- end }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ $name | quote }}
  # Service links are variables whose names may begin with MUSTER_, like those of flags.
  enableServiceLinks: false
  # A member usually stops within seconds. It waits up to an hour while the quorum needs it.
  terminationGracePeriodSeconds: 3660
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $key, $value := set (pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "topologySpreadConstraints"
    "hostAliases" "schedulerName" "runtimeClassName" "shareProcessNamespace") "affinity" $affinity }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if and .Values.zones.label (not .Values.topologySpreadConstraints) }}
  topologySpreadConstraints:
    - topologyKey: {{ .Values.zones.label | quote }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "muster.selector" . | nindent 10 }}
  {{- end }}
  {{- if (.Values.volumePermissions).enabled }}
  initContainers:
    - {{ include "muster.volumePermissions" . | indent 6 | trim }}
  {{- end }}
  containers:
    - name: muster
      {{- include "muster.image" . | nindent 6 }}
      command: [muster, serve]
      args:
        - --statefulset
        - --name=$(POD_NAME)
        - --cluster={{ $name }}
        - --data-dir=/var/lib/muster/data
        - --listen={{ if $token.plainClients }}http://{{ end }}0.0.0.0:2379{{ with $token.extraPort }},0.0.0.0:{{ . }}{{ end }}
        - --advertise={{ $url }}
        - --peer-listen=0.0.0.0:2380
        - --peer-advertise={{ $host }}:2380
        - --listen-metrics=http://0.0.0.0:2381
        {{- if and .Values.zones.label .Values.zones.readNode }}
        - --zone-label={{ .Values.zones.label }}
        {{- end }}
        {{- if $token.enabled }}
        - --token-file={{ $tokenFile }}
        {{- if not $token.existingSecret }}
        - --statefulset-token
        {{- end }}
        {{- if not $tls.enabled }}
        - --tls-names={{ include "muster.tlsNames" . }}
        {{- end }}
        {{- end }}
        {{- if .Values.joinToken.existingSecret }}
        - --join-token-file=/etc/muster/cluster/token
        {{- end }}
        {{- if $tls.enabled }}
        - --tls-cert=/etc/muster/server/tls.crt
        - --tls-key=/etc/muster/server/tls.key
        - --tls-ca=/etc/muster/server/ca.crt
        - --tls-client-auth={{ $tls.clientAuth }}
        - --peer-tls-cert=/etc/muster/peer/tls.crt
        - --peer-tls-key=/etc/muster/peer/tls.key
        - --peer-tls-ca=/etc/muster/peer/ca.crt
        {{- end }}
        {{- if $password }}
        - --root-password-file=/etc/muster/root/{{ $password.key }}
        {{- end }}
        {{- with include "muster.flags" . }}
        {{- trim . | nindent 8 }}
        {{- end }}
        {{- if and .muster.password (not $password) }}
        # The cluster is empty until it copies etcd's users. The NetworkPolicy admits no clients during this step.
        - --allow-unauthenticated
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- if not (or .muster.step (hasKey .Values.config "auto-compaction-retention")) }}
        # A cluster that was founded without this variable keeps its history.
        - {name: MUSTER_INITIAL_AUTO_COMPACTION_RETENTION, value: 1h}
        {{- end }}
        {{- with include "muster.rootUser" . }}
        # For the commands that kubectl exec runs.
        {{- trim . | nindent 8 }}
        {{- end }}
        {{- if and .Values.zones.label (not .Values.zones.readNode) }}
        - name: MUSTER_ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.zones.label }}']"}}
        {{- end }}
        {{- if $tls.enabled }}
        # For the commands that kubectl exec runs.
        - {name: MUSTER_ENDPOINT, value: {{ $url | quote }}}
        - {name: MUSTER_CACERT, value: /etc/muster/server/ca.crt}
        {{- else if $token.enabled }}
        # For the commands that kubectl exec runs.
        - {name: MUSTER_TOKEN_FILE, value: {{ $tokenFile }}}
        {{- if $token.extraPort }}
        - {name: MUSTER_ENDPOINT, value: "https://127.0.0.1:{{ $token.extraPort }}"}
        {{- else if $token.plainClients }}
        - {name: MUSTER_ENDPOINT, value: "http://127.0.0.1:2379"}
        {{- end }}
        {{- end }}
        {{- if $tls.clientAuth }}
        - {name: MUSTER_CERT, value: /etc/muster/server/tls.crt}
        - {name: MUSTER_KEY, value: /etc/muster/server/tls.key}
        {{- end }}
        {{- if $s3.existingSecret }}
        # A member must start even if its backups can't work, so the Secret is optional.
        {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" "AWS_SESSION_TOKEN" }}
        - name: {{ . }}
          valueFrom: {secretKeyRef: {name: {{ quote $s3.existingSecret }}, key: {{ . }}, optional: true}}
        {{- end }}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
        {{- with $token.extraPort }}
        - {name: client-tls, containerPort: {{ . }}}
        {{- end }}
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 900
        terminationGracePeriodSeconds: 70
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: 70
      readinessProbe:
        httpGet: {path: /readyz, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 3
      lifecycle:
        # The Service needs a moment to stop sending new connections to the pod.
        # The member then gets SIGTERM, and transfers leadership before it stops.
        preStop:
          sleep: {seconds: 3}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/muster}
        - {name: cluster, mountPath: /etc/muster/cluster, readOnly: true}
        {{- if $password }}
        - {name: root-password, mountPath: /etc/muster/root, readOnly: true}
        {{- end }}
        {{- if $token.existingSecret }}
        - {name: cluster-token, mountPath: /etc/muster/token, readOnly: true}
        {{- end }}
        {{- if $tls.enabled }}
        - {name: server-tls, mountPath: /etc/muster/server, readOnly: true}
        - {name: peer-tls, mountPath: /etc/muster/peer, readOnly: true}
        {{- end }}
        {{- if $backup.existingClaim }}
        - {name: backups, mountPath: {{ clean $backup.to | quote }}}
        {{- end }}
        {{- if $backup.identitySecret }}
        - {name: backup-identity, mountPath: /etc/muster/backup-identity, readOnly: true}
        {{- end }}
        {{- if or $s3.caSecret $s3.caConfigMap }}
        - {name: backup-ca, mountPath: /etc/muster/backup-ca, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: cluster
      secret:
        secretName: {{ .Values.joinToken.existingSecret | default (print $name "-cluster") | quote }}
    {{- with $password }}
    - name: root-password
      secret:
        secretName: {{ quote .secret }}
        items: [{key: {{ quote .key }}, path: {{ quote .key }}}]
    {{- end }}
    {{- with $token.existingSecret }}
    - name: cluster-token
      secret:
        secretName: {{ quote . }}
        {{- if ($.Values.podSecurityContext).fsGroup }}
        defaultMode: 288 # 0440: the member reads the token through its group
        {{- end }}
    {{- end }}
    {{- if $tls.enabled }}
    - name: server-tls
      secret:
        secretName: {{ $tls.serverSecret | default (print $name "-server-tls") | quote }}
    - name: peer-tls
      secret:
        secretName: {{ $tls.peerSecret | default (print $name "-peer-tls") | quote }}
    {{- end }}
    {{- with $backup.existingClaim }}
    - name: backups
      persistentVolumeClaim: {claimName: {{ quote . }}}
    {{- end }}
    {{- with $backup.identitySecret }}
    - name: backup-identity
      secret: {secretName: {{ quote . }}, optional: true}
    {{- end }}
    {{- with $s3.caSecret }}
    - name: backup-ca
      secret: {secretName: {{ quote . }}, optional: true}
    {{- end }}
    {{- with $s3.caConfigMap }}
    - name: backup-ca
      configMap: {name: {{ quote . }}, optional: true}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
