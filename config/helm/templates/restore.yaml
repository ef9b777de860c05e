{{- if (.Values.restore).from }}
{{- $name := include "punctual.name" . }}
{{- $from := .Values.restore.from }}
{{- $hold := .Values.restore.hold }}
{{- $pod := printf "%s-%d" $name (int .Values.restore.pod) }}
{{- if ge (int .Values.restore.pod) (int .Values.replicas) }}
{{- fail "restore.pod must be lower than replicas; pods are counted from 0" }}
{{- end }}
{{- $to := (.Values.config).data_dir | default "" | clean }}
{{- if or (not (hasPrefix "/data/" $to)) (eq $to (clean $from)) }}
{{- fail "a restore never overwrites data: set config.data_dir to a new directory on the data volume, such as /data/restored-1" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be edited, so a corrected attempt needs a new name.
  name: {{ $name }}-restore-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "restore") | nindent 4 }}
spec:
  # The first attempts fail if the node is still stopping.
  backoffLimit: 4
  template:
    metadata:
      labels: {{- include "punctual.labels" (list . "restore") | nindent 8 }}
    spec:
      restartPolicy: Never
      # The node id comes from the host name.
      hostname: {{ $pod }}
      {{- include "punctual.pod" . | nindent 6 }}
      containers:
        - name: restore
          {{- if hasPrefix "/" $from }}
          command: [punctual, backup, restore{{ if $hold }}, --hold{{ end }}]
          {{- else }}
          {{- $_ := required "restore.from must be an absolute path, unless backup.rclone.secretName is set" ((.Values.backup).rclone).secretName }}
          command: [sh, -c, 'rclone copyto -- "$0" /tmp/backup.tar && exec punctual backup restore{{ if $hold }} --hold{{ end }} /tmp/backup.tar']
          {{- end }}
          args: [{{ $from | replace "$" "$$" | quote }}]
          {{- include "punctual.container" . | nindent 10 }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-{{ $pod }} }
        {{- include "punctual.volumes" . | nindent 8 }}
{{- else if (.Values.config).data_dir }}
{{- $job := printf "%s-restore-%d" (include "punctual.name" .) (sub .Release.Revision 1) }}
{{- with lookup "batch/v1" "Job" .Release.Namespace $job }}
{{- if not (.status).succeeded }}
{{- fail (printf "the job %s has not succeeded, so the nodes would start without data. Restore again, or delete that job to start them anyway" $job) }}
{{- end }}
{{- end }}
{{- end }}
