{{- if (.Values.kubernetesWorker).enabled }}
{{- /* The defaults are repeated here, because `helm upgrade --reuse-values` keeps those of the old chart. */}}
{{- $worker := .Values.kubernetesWorker }}
{{- $name := printf "%s-kubernetes" (include "punctual.name" .) }}
{{- $labels := include "punctual.labels" (list . "kubernetes-worker") }}
{{- if not $worker.namespaces }}
{{- fail "kubernetesWorker.namespaces is required: list the namespaces of the CronJobs" }}
{{- end }}
{{- if not (or $worker.tokenSecret $worker.audience) }}
{{- fail "kubernetesWorker.tokenSecret is required, unless the worker signs in with kubernetesWorker.audience" }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
{{- range uniq $worker.namespaces }}
{{- /* Releases with the same name in two namespaces may serve the same namespace. */}}
{{- $role := printf "%s-%s" $name $.Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
  - { apiGroups: [batch], resources: [cronjobs], verbs: [get] }
  - { apiGroups: [batch], resources: [jobs], verbs: [create, get, list, patch, delete] }
  # Events say why a pod cannot be created or started.
  - { apiGroups: [""], resources: [pods, events], verbs: [list] }
  - { apiGroups: [""], resources: [pods/log], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ $.Release.Namespace | quote }} }
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 1 $worker }}
  selector:
    matchLabels: {{- include "punctual.selector" (list . "kubernetes-worker") | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      enableServiceLinks: false
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      nodeSelector: {{- $worker.nodeSelector | default dict | toYaml | nindent 8 }}
      tolerations: {{- $worker.tolerations | default list | toYaml | nindent 8 }}
      containers:
        - name: worker
          image: {{ include "punctual.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - punctual
            - worker
            - --kubernetes
            - {{ $worker.queue | default "kubernetes" | printf "--queue=%s" | quote }}
            - --slots={{ $worker.slots | default 100 }}
            {{- if $worker.nativeJobNames }}
            - --native-job-names
            {{- end }}
            {{- range uniq $worker.namespaces }}
            - {{ printf "--namespace=%s" . | quote }}
            {{- end }}
          args: {{- $worker.args | default list | toYaml | nindent 12 }}
          {{- include "punctual.workerPod" (list . $worker) }}
{{- end }}
