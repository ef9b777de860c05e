{{- if .Values.worker.enabled }}
{{- $worker := .Values.worker }}
{{- $name := include "punctual.name" . }}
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
          env:
            - name: PUNCTUAL_SERVER
              value: {{ include "punctual.scheme" . }}://{{ include "punctual.host" . }}:7070
            {{- if .Values.tls.secretName }}
            - name: PUNCTUAL_CA_FILE
              value: /etc/punctual/tls/ca.crt
            {{- end }}
            - name: {{ empty $worker.tokenSecret | ternary "PUNCTUAL_JWT_FILE" "PUNCTUAL_TOKEN_FILE" }}
              value: /etc/punctual/worker/token
            {{- with $worker.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml $worker.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: token, mountPath: /etc/punctual/worker, readOnly: true }
            {{- if .Values.tls.secretName }}
            - { name: tls, mountPath: /etc/punctual/tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - name: token
          {{- if $worker.tokenSecret }}
          secret: { secretName: {{ $worker.tokenSecret | quote }}, defaultMode: 288 } # 0440
          {{- else }}
          {{- $_ := required "worker.tokenSecret is required, unless the worker signs in as worker.serviceAccountName" $worker.serviceAccountName }}
          # With its own audience, the token gives jobs no access to the Kubernetes API.
          projected:
            sources:
              - serviceAccountToken: { path: token, audience: {{ $worker.audience | default "punctual" | quote }} }
          {{- end }}
        {{- with .Values.tls.secretName }}
        # Mount only the CA certificate: jobs must not be able to read the nodes' key.
        - name: tls
          secret: { secretName: {{ . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
        {{- end }}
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
