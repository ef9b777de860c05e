{{- $name := include "punctual.name" . }}
{{- $selector := include "punctual.selector" (list . "node") }}
{{- $scheme := include "punctual.scheme" . | upper }}
{{- $current := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec | default dict | dig "replicas" 0 | int }}
{{- /* The confirmation names a revision, so that --reuse-values cannot carry it over to a later scale-down. */}}
{{- if and (le (mul .Values.replicas 2) $current) (ne (int .Values.confirmScaleDown) .Release.Revision) (not (.Values.restore).from) }}
{{- fail (printf "going from %d replicas to %d would lose the majority and stop the cluster. First run `punctual cluster remove-member ID` for each pod that goes away, then add --set confirmScaleDown=%d" $current (int .Values.replicas) .Release.Revision) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "node") | nindent 4 }}
  {{- with include "punctual.splittingChange" . }}
  annotations:
    punctual/restart-all-pods: {{ . | quote }}
  {{- end }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ if (.Values.restore).from }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # No node is ready without the others, so they must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "punctual.labels" (list . "node") | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- include "punctual.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $selector | nindent 18 }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
            - weight: {{ $weight }}
              podAffinityTerm:
                topologyKey: {{ $key }}
                labelSelector:
                  matchLabels: {{- $selector | nindent 20 }}
            {{- end }}
      containers:
        - name: punctual
          command: [punctual, serve]
          {{- include "punctual.container" . | nindent 10 }}
          ports:
            - { name: api, containerPort: 7070 }
            - { name: peer, containerPort: 7170 }
          # After a crash, a node may replay its log for some minutes before it responds.
          startupProbe:
            httpGet: { path: /healthz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
      volumes: {{- include "punctual.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "punctual.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
