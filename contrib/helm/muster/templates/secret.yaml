{{- include "muster.init" . -}}
# The pods store the join token and the ID of the cluster in this Secret. The manifest
# has no data, so that applying it again changes neither.
apiVersion: v1
kind: Secret
{{ include "muster.metadata" (list . "-cluster") }}
type: Opaque
