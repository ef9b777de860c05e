{{- if not .Values.existingSecret }}
{{- $name := include "punctual.name" . }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "node") | nindent 4 }}
  annotations:
    # The volumes outlive `helm uninstall`, and only this admin token opens them.
    helm.sh/resource-policy: keep
data:
  peer-secret: {{ get $kept "peer-secret" | default (randAlphaNum 64 | b64enc) | quote }}
  admin-token: {{ get $kept "admin-token" | default (randAlphaNum 64 | sha256sum | printf "punctual_%s" | b64enc) | quote }}
{{- end }}
