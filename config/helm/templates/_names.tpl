{{/* Short enough for the suffixes that the chart and the StatefulSet controller add. */}}
{{- define "punctual.name" -}}
{{- $name := contains "punctual" .Release.Name | ternary .Release.Name (printf "%s-punctual" .Release.Name) -}}
{{- $name | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "punctual.selector" -}}
app.kubernetes.io/name: punctual
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "punctual.labels" -}}
{{ include "punctual.selector" . }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end -}}

{{- define "punctual.image" -}}
{{- $repository := required "image.repository is required: push the release's image to your registry, and name it here" .Values.image.repository -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- end -}}

{{- define "punctual.scheme" -}}
{{- empty .Values.tls.secretName | ternary "http" "https" -}}
{{- end -}}

{{- define "punctual.host" -}}
{{- printf "%s.%s.svc" (include "punctual.name" .) .Release.Namespace -}}
{{- end -}}

{{- define "punctual.secret" -}}
{{- .Values.existingSecret | default (include "punctual.name" .) -}}
{{- end -}}

{{/* Empty if there is no backup volume. */}}
{{- define "punctual.backupClaim" -}}
{{- if (.Values.backup).existingClaim }}{{ .Values.backup.existingClaim }}
{{- else if (.Values.backup).size }}{{ include "punctual.name" . }}-backups
{{- end -}}
{{- end -}}
