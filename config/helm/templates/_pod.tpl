{{/* The parts that the nodes and the restore job share.
Newer values are optional, as in (.Values.backup).size: `helm upgrade --reuse-values` keeps the old chart's defaults. */}}
{{- define "punctual.pod" -}}
# Kubernetes would add variables such as PUNCTUAL_PORT for each service.
enableServiceLinks: false
# Only if the configuration names the service account's files, as sign-in for workers does.
automountServiceAccountToken: {{ list .Values.config .Values.extraEnv | toJson | contains "/run/secrets/kubernetes.io/serviceaccount/" }}
terminationGracePeriodSeconds: 60
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 2 }}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
{{- if ((.Values.backup).rclone).secretName }}
# rclone is statically linked, so a copy runs in the node's image.
initContainers:
  - name: rclone
    image: {{ .Values.backup.rclone.image | default "docker.io/rclone/rclone:1.71.2" | quote }}
    command: [cp, /usr/local/bin/rclone, /opt/rclone/]
    resources: {{- toYaml .Values.resources | nindent 6 }}
    securityContext: {{- toYaml .Values.securityContext | nindent 6 }}
    volumeMounts:
      - { name: rclone-program, mountPath: /opt/rclone }
{{- end }}
{{- end -}}

{{- define "punctual.container" -}}
image: {{ include "punctual.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
env:
  {{- include "punctual.env" . | trim | nindent 2 }}
  # For `kubectl exec POD -- punctual ...`, which must also work while no node is ready.
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  - name: PUNCTUAL_SERVER
    value: {{ include "punctual.scheme" . }}://$(POD_NAME).{{ include "punctual.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7070
  {{- if .Values.tls.secretName }}
  - name: PUNCTUAL_CA_FILE
    value: /etc/punctual/tls/ca.crt
  {{- end }}
  - name: PUNCTUAL_TOKEN_FILE
    value: /etc/punctual/secret/admin-token
  {{- if ((.Values.backup).rclone).secretName }}
  - { name: PATH, value: "/usr/local/bin:/usr/bin:/bin:/opt/rclone" }
  - { name: RCLONE_CONFIG, value: /etc/punctual/rclone/rclone.conf }
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
volumeMounts:
  - { name: data, mountPath: /data }
  - { name: tmp, mountPath: /tmp }
  - { name: secret, mountPath: /etc/punctual/secret, readOnly: true }
  {{- if .Values.tls.secretName }}
  - { name: tls, mountPath: /etc/punctual/tls, readOnly: true }
  {{- end }}
  {{- if include "punctual.backupClaim" . }}
  - { name: backup-volume, mountPath: /backups }
  {{- end }}
  {{- if ((.Values.backup).rclone).secretName }}
  - { name: rclone-program, mountPath: /opt/rclone, readOnly: true }
  - { name: rclone-config, mountPath: /etc/punctual/rclone, readOnly: true }
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "punctual.volumes" -}}
- { name: tmp, emptyDir: {} }
- name: secret
  secret: { secretName: {{ include "punctual.secret" . | quote }}, defaultMode: 288 } # 0440
{{- with .Values.tls.secretName }}
- name: tls
  secret: { secretName: {{ . | quote }}, defaultMode: 288 }
{{- end }}
{{- with include "punctual.backupClaim" . }}
- name: backup-volume
  persistentVolumeClaim: { claimName: {{ . | quote }} }
{{- end }}
{{- with ((.Values.backup).rclone).secretName }}
- { name: rclone-program, emptyDir: {} }
- name: rclone-config
  secret: { secretName: {{ . | quote }}, defaultMode: 288 }
{{- end }}
{{- with .Values.extraVolumes }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}
