apiVersion: v1
kind: Service
metadata:
  name: {{ include "punctual.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "api") | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "punctual.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: api, port: 7070, targetPort: api, appProtocol: {{ include "punctual.scheme" . }} }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "punctual.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "peers") | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "punctual.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: api, port: 7070, targetPort: api }
    - { name: peer, port: 7170, targetPort: peer }
