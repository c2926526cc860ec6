{{- include "muster.init" . }}
{{- /* Members and clients have separate authorities, so that a client's certificate can't be used to join. */}}
{{- if .Values.tls.enabled }}
{{- $name := include "muster.name" . }}
{{- $options := .Values.tls.certManager }}
{{- range $use := list "server" "peer" }}
{{- if not (get $.Values.tls (print $use "Secret")) }}
{{- $issuer := and (eq $use "server") $options.issuerRef }}
{{- if not $issuer }}
{{- $issuer = dict "kind" "Issuer" "name" (print $name "-" $use "-ca") }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "muster.metadata" (list $ (print "-" $use "-selfsigned")) }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "muster.metadata" (list $ (print "-" $use "-ca")) }}
spec:
  isCA: true
  commonName: {{ $issuer.name }}
  secretName: {{ $issuer.name }}
  duration: 87600h
  # The authority keeps its key when it is renewed, so that its certificates remain valid.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-{{ $use }}-selfsigned}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "muster.metadata" (list $ (print "-" $use "-ca")) }}
spec:
  ca:
    secretName: {{ $issuer.name }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "muster.metadata" (list $ (print "-" $use)) }}
spec:
  secretName: {{ $name }}-{{ $use }}-tls
  duration: {{ $options.duration }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  subject:
    organizations: [muster]
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
  dnsNames:
    - "*.{{ include "muster.domain" $ }}"
    {{- if eq $use "server" }}
    {{- $names := list }}
    {{- range list $.muster.service $name | uniq }}
    {{- $service := print . "." $.Release.Namespace }}
    {{- $names = concat $names (list . $service (print $service ".svc") (print $service ".svc." $.Values.clusterDomain)) }}
    {{- end }}
    {{- concat $names (list "localhost") $options.extraDNSNames | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
