{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "punctual.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "punctual.labels" (list . "node") | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # This service also lists the nodes that are not ready.
  selector:
    matchLabels: {{- include "punctual.selector" (list . "peers") | nindent 6 }}
  endpoints:
    - port: api
      path: /metrics
      scheme: {{ include "punctual.scheme" . }}
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials:
          name: {{ required "serviceMonitor.tokenSecret is required: /metrics needs a viewer token" .Values.serviceMonitor.tokenSecret | quote }}
          key: token
      {{- with .Values.tls.secretName }}
      tlsConfig:
        serverName: {{ include "punctual.host" $ }}
        ca:
          secret: { name: {{ . | quote }}, key: ca.crt }
      {{- end }}
{{- end }}
