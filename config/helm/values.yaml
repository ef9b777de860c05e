# Number of nodes: 1, 3 or 5. You can raise it at any time. Before you lower it, see docs/guides/kubernetes.md.
replicas: 3
# Allows one scale-down that the chart has rejected. The error says what to do first, and which number to set.
confirmScaleDown: 0
# Lets a node that finds damaged data set it aside, and copy it again from the others. Images before 0.7.0 reject this.
autoRepair: false

image:
  # Required: where you pushed the image of the release.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Any key of docs/reference/configuration.md, nested as in the TOML file. The chart passes them as environment variables.
config:
  log:
    format: json

# A Secret with the keys `peer-secret` and `admin-token`. If empty, the chart generates one.
# Set it with Argo CD or `helm template`, which would generate new values each time.
existingSecret: ""

# Environment variables, volumes and mounts for the nodes, for example for PUNCTUAL_SECRET_NAME.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The size and class cannot be changed through the chart after the first install.
persistence:
  size: 20Gi
  storageClass: ""

# Storage for the backups that config.backup.schedule takes. Without a volume, each node uses its own /data/backups.
backup:
  # If set, the chart creates a ReadWriteMany volume, which every node mounts at /backups.
  size: ""
  storageClass: ""
  # A claim to mount there instead. With one replica, ReadWriteOnce is enough.
  existingClaim: ""
  rclone:
    # A Secret with the key `rclone.conf`. If set, config.backup.command and restore.from can use rclone.
    secretName: ""
    # An image with `cp` and a static /usr/local/bin/rclone. Default: docker.io/rclone/rclone:1.71.2
    image: ""

# See docs/guides/disaster-recovery.md.
restore:
  # A data directory, a backup or an rclone path. While it is set, the nodes are stopped and a job restores it.
  from: ""
  # The number of the pod whose volume the job mounts at /data.
  pod: 0
  # Start the restored cluster held, so that no job starts before `punctual restore continue`.
  hold: false

# The node derives its cache size and connection limit from the memory limit.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

# `required` never puts two nodes on one machine. `preferred` does if there are too few machines.
antiAffinity: preferred
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
serviceAccountName: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7070
  runAsGroup: 7070
  fsGroup: 7070
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

clusterDomain: cluster.local
# Use "[::]" in an IPv6 cluster.
bindAddress: 0.0.0.0

service:
  type: ClusterIP
  annotations: {}

tls:
  # A Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. If set, the API accepts only HTTPS.
  # The certificate must name NAME.NAMESPACE.svc and *.NAME-peers.NAMESPACE.svc.cluster.local.
  # Add localhost to use `kubectl port-forward` without a warning.
  secretName: ""
  # Also use the certificate for mutual TLS between nodes. It then needs serverAuth and clientAuth.
  # To change this in a running cluster, see docs/guides/kubernetes.md.
  peers: false

ingress:
  # If set, the chart creates an Ingress. Its controller must allow responses that take 90 seconds.
  # Links in notifications then lead to https://HOST, unless you set config.console_url.
  host: ""
  className: ""
  tlsSecretName: ""
  annotations: {}

serviceMonitor:
  enabled: false
  # Required: a Secret whose key `token` holds a token with the role viewer.
  tokenSecret: ""
  interval: 15s
  labels: {}

worker:
  enabled: false
  # A Secret whose key `token` holds a token with the role worker, limited to its tenant and queue.
  tokenSecret: ""
  # An existing service account. Without tokenSecret, the worker signs in with it; that needs a rule in
  # config.oidc.machines with this audience.
  serviceAccountName: ""
  audience: punctual
  nodeSelector: {}
  tolerations: []
  # An image with `punctual` on its PATH and with your program. Default: the nodes' image.
  image: ""
  queue: default
  slots: 4
  # Further arguments of `punctual worker`, such as ["--", "/app/send-mail"].
  args: [--http]
  replicas: 1
  env: []
  resources: {}
  # Time for running jobs to finish when a pod stops.
  terminationGracePeriodSeconds: 300
  # Scales the workers by punctual_queue_backlog. Needs KEDA, and a Prometheus that scrapes the nodes.
  keda:
    prometheusUrl: ""
    minReplicas: 0
    maxReplicas: 10

# Runs imported CronJobs as Kubernetes Jobs. See docs/guides/kubernetes-cronjobs.md.
kubernetesWorker:
  enabled: false
  # Required: the namespaces of the CronJobs. The chart creates a Role in each. It lets the worker create Jobs, and
  # thereby read the namespace's Secrets.
  namespaces: []
  # A Secret whose key `token` holds a token with the roles worker and viewer, limited to its tenant and queue.
  tokenSecret: ""
  # Instead of tokenSecret: sign in with the service account NAME-kubernetes, by the rule in config.oidc.machines that
  # has this audience.
  audience: ""
  queue: kubernetes
  # The number of Jobs that each replica runs at once.
  slots: 100
  # Name Jobs as Kubernetes does. Set it only once no older worker of the queue is running.
  nativeJobNames: false
  # Further arguments of `punctual worker`, such as [--pod-start-timeout, 15m].
  args: []
  replicas: 1
  env: []
  resources: {}
  nodeSelector: {}
  tolerations: []
