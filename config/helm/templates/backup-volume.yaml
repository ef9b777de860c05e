{{- if and (.Values.backup).size (not (.Values.backup).existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "punctual.backupClaim" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "backups") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  # The leader writes the backups, and any node can become the leader.
  accessModes: [ReadWriteMany]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size | quote }}
{{- end }}
