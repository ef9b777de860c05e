{{/* A value as inline TOML. Helm reads every number as a float, which the node would reject. */}}
{{- define "punctual.toml" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- $items = append $items (printf "%s = %s" (toJson $key) (include "punctual.toml" $value)) -}}
  {{- end -}}
  {{- printf "{%s}" (join ", " $items) -}}
{{- else if kindIs "slice" . -}}
  {{- range . }}{{ $items = append $items (include "punctual.toml" .) }}{{ end -}}
  {{- printf "[%s]" (join ", " $items) -}}
{{- else if kindIs "float64" . -}}
  {{- int64 . -}}
{{- else -}}
  {{- toJson . -}}
{{- end -}}
{{- end -}}

{{/* Takes (list NAME VALUE). Kubernetes would expand $(NAME) in a value. */}}
{{- define "punctual.variable" }}
{{- $value := last . }}
{{- if not (kindIs "invalid" $value) }}
{{- if not (kindIs "string" $value) }}{{ $value = include "punctual.toml" $value }}{{ end }}
- name: PUNCTUAL_{{ first . | replace "." "_" | upper }}
  value: {{ $value | replace "$" "$$" | quote }}
{{- end }}
{{- end -}}

{{/* The nodes' configuration as environment variables. `config` in the values overrides it. */}}
{{- define "punctual.env" -}}
{{- $name := include "punctual.name" . -}}
{{- $host := include "punctual.host" . -}}
{{- $peers := list -}}
{{- range $ordinal := until (int .Values.replicas) -}}
  {{- $pod := printf "%s-%d.%s-peers.%s.svc.%s" $name $ordinal $name $.Release.Namespace $.Values.clusterDomain -}}
  {{- $api := printf "%s://%s:7070" (include "punctual.scheme" $) $pod -}}
  {{- $peers = append $peers (dict "id" (add1 $ordinal) "peer_addr" (printf "%s:7170" $pod) "api_url" $api) -}}
{{- end -}}
{{- $config := dict
  "cluster_name" $name
  "node_id_from_hostname" true
  "auto_join" true
  "data_dir" "/data/node"
  "listen" (printf "%s:7070" .Values.bindAddress)
  "peer_listen" (printf "%s:7170" .Values.bindAddress)
  "peer_secret_file" "/etc/punctual/secret/peer-secret"
  "admin_token_file" "/etc/punctual/secret/admin-token"
  "peers" $peers -}}
{{- if .Values.autoRepair }}{{ $_ := set $config "auto_repair" true }}{{ end -}}
{{- $files := dict "certificate_file" "/etc/punctual/tls/tls.crt" "key_file" "/etc/punctual/tls/tls.key" -}}
{{- if .Values.tls.secretName }}{{ $_ := set $config "tls" $files }}{{ end -}}
{{- if .Values.tls.peers -}}
  {{- $_ := required "tls.peers needs tls.secretName" .Values.tls.secretName -}}
  {{- $_ = set $config "peer_tls" (merge (dict "ca_file" "/etc/punctual/tls/ca.crt") $files) -}}
{{- end -}}
{{- /* The console's session cookie needs HTTPS, whether the ingress or a load balancer in front of it provides that. */ -}}
{{- if and .Values.ingress.host (not (hasPrefix "*" .Values.ingress.host)) -}}
  {{- $_ := set $config "console_url" (printf "https://%s" .Values.ingress.host) -}}
{{- end -}}
{{- if ((.Values.config).backup).schedule -}}
  {{- $_ := set $config "backup" (dict "directory" (include "punctual.backupClaim" . | empty | ternary "/data/backups" "/backups")) -}}
{{- end -}}
{{- $config = mergeOverwrite $config (deepCopy .Values.config) -}}
{{- $hosts := list $name (printf "%s.%s" $name .Release.Namespace) $host (printf "%s.%s" $host .Values.clusterDomain) .Values.ingress.host -}}
{{- $_ := set $config "api_hosts" (concat (compact $hosts) ($config.api_hosts | default list)) -}}
{{- range $key, $value := $config }}
  {{- if kindIs "map" $value }}
    {{- range $inner, $setting := $value }}{{ include "punctual.variable" (list (printf "%s_%s" $key $inner) $setting) }}{{ end }}
  {{- else }}
    {{- include "punctual.variable" (list $key $value) }}
  {{- end }}
{{- end }}
{{- end -}}
