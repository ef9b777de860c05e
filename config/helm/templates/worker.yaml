{{- if .Values.worker.enabled }}
{{- $worker := .Values.worker }}
{{- $name := include "punctual.name" . }}
{{- $_ := $worker.tokenSecret | default $worker.serviceAccountName | required "worker.tokenSecret is required, unless the worker signs in as worker.serviceAccountName" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-worker
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "worker") | nindent 4 }}
spec:
  {{- if not $worker.keda.prometheusUrl }}
  replicas: {{ $worker.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "punctual.selector" (list . "worker") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "punctual.labels" (list . "worker") | nindent 8 }}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ $worker.terminationGracePeriodSeconds }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with $worker.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      nodeSelector: {{- $worker.nodeSelector | default dict | toYaml | nindent 8 }}
      tolerations: {{- $worker.tolerations | default list | toYaml | nindent 8 }}
      containers:
        - name: worker
          image: {{ $worker.image | default (include "punctual.image" .) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [punctual, worker, --queue, {{ $worker.queue | quote }}, --slots, {{ $worker.slots | quote }}]
          args: {{- toYaml $worker.args | nindent 12 }}
          {{- include "punctual.workerPod" (list . $worker) }}
{{- with $worker.keda.prometheusUrl }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name }}-worker
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list $ "worker") | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ $name }}-worker
  minReplicaCount: {{ $worker.keda.minReplicas }}
  maxReplicaCount: {{ $worker.keda.maxReplicas }}
  triggers:
    - type: prometheus
      metadata:
        serverAddress: {{ . | quote }}
        {{- $series := printf "namespace=%q,service=\"%s-peers\"" $.Release.Namespace $name }}
        {{- if ne $worker.queue "*" }}{{ $series = printf "%s,queue=%q" $series $worker.queue }}{{ end }}
        # Every node reports the same backlog. KEDA runs one pod for each `threshold` jobs.
        query: {{ printf "sum(max by (queue) (punctual_queue_backlog{%s}))" $series | quote }}
        threshold: {{ $worker.slots | quote }}
{{- end }}
{{- end }}
