{{/* Names a change after which restarted nodes cannot connect to the others. Such a node never becomes ready, so the
rolling restart stops at the first pod. Empty if there is no such change, or if Helm cannot see the cluster. */}}
{{- define "punctual.splittingChange" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "punctual.name" .) -}}
{{- $pod := dig "spec" "template" "spec" dict $live -}}
{{- if and $pod (dig "spec" "replicas" 0 $live) (gt (int .Values.replicas) 1) (not (.Values.restore).from) -}}
  {{- $hadTls := toJson $pod.containers | contains "PUNCTUAL_PEER_TLS_CA_FILE" -}}
  {{- $hasTls := include "punctual.container" . | contains "PUNCTUAL_PEER_TLS_CA_FILE" -}}
  {{- $old := dict -}}
  {{- range $pod.volumes }}{{ $_ := set $old .name (dig "secret" "secretName" "" .) }}{{ end -}}
  {{- if ne $hadTls $hasTls -}}
    peer TLS is turned {{ ternary "on" "off" $hasTls }}
  {{- else if include "punctual.haveNothingInCommon" (list . $old.secret (include "punctual.secret" .) "peer-secret" "\\S+") -}}
    the peer secret is replaced
  {{- else if and .Values.tls.peers (include "punctual.haveNothingInCommon" (list . $old.tls .Values.tls.secretName "ca.crt" "[A-Za-z0-9+/=\\s]{100,}")) -}}
    the certificate authority of the nodes is replaced
  {{- else if ne (dig "status" "currentRevision" "" $live) (dig "status" "updateRevision" "" $live) -}}
    {{- /* The rolling restart of an earlier upgrade is still waiting. */ -}}
    {{- dig "metadata" "annotations" "punctual/restart-all-pods" "" $live -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list $ SECRET SECRET KEY PATTERN). Not empty if two different Secrets have matches of PATTERN under KEY, but
share none. */}}
{{- define "punctual.haveNothingInCommon" -}}
{{- $names := slice . 1 3 | compact | uniq -}}
{{- if eq (len $names) 2 -}}
  {{- $all := list -}}
  {{- $bothHaveOne := true -}}
  {{- range $name := $names -}}
    {{- $text := lookup "v1" "Secret" (first $).Release.Namespace $name | dig "data" (index $ 3) "" | b64dec -}}
    {{- $bothHaveOne = and $bothHaveOne (regexMatch (last $) $text) -}}
    {{- $all = concat $all (regexFindAll (last $) $text -1 | uniq) -}}
  {{- end -}}
  {{- if and $bothHaveOne (eq (len $all) (len (uniq $all))) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Names a Secret that the running nodes would need after this upgrade, but that does not exist. */}}
{{- define "punctual.missingSecret" -}}
{{- $missing := list -}}
{{- if and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "punctual.name" .)) -}}
  {{- range $name := list .Values.existingSecret .Values.tls.secretName | compact -}}
    {{- if not (lookup "v1" "Secret" $.Release.Namespace $name) }}{{ $missing = append $missing $name }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- first $missing | default "" -}}
{{- end -}}
