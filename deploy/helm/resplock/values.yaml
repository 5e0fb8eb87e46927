# See docs/kubernetes.md in the resplock repository.

# The number of nodes, from 1 to 9. Three tolerate the loss of one node, and five the loss of two.
# Change it with `helm upgrade`, not with `kubectl scale`.
replicas: 3

# The name of the Service and the StatefulSet. The default is RELEASE-resplock, or the release name if that contains
# "resplock". It cannot be changed later.
fullnameOverride: ""
# The domain of the nodes' host names. The default is NAME-nodes.NAMESPACE.svc. It cannot be changed later.
nodesDomain: ""
# The DNS domain of the Kubernetes cluster, for the certificate that cert-manager issues.
clusterDomain: cluster.local
# Labels for all objects and pods. They are never part of a selector, and the nodes' claims do not get them.
commonLabels: {}

safeguards:
  # How long a deleted pod keeps running while the quorum needs it. 0 stops it immediately. Tools that drain
  # machines can wait for less: the Cluster Autoscaler waits for --max-graceful-termination-sec, 600 s by default.
  # A rollout continues after Helm's --timeout has reported a failure. Deleting the namespace takes up to five minutes
  # longer than stopping the pods, because Kubernetes checks them only that often.
  stopWaitSeconds: 86400
  # Whether `helm upgrade` rejects a change that does not fit the running cluster.
  checkUpgrades: true
  # Whether the chart rejects a memory limit or a volume that is too small, for a node or for its maxmemory.
  checkSizes: true
# The StatefulSet's update strategy, such as { type: OnDelete } or { rollingUpdate: { partition: 2 } }.
# With Helm 4, changing a running release to OnDelete needs `helm upgrade --server-side=false`.
updateStrategy: {}

image:
  repository: resplock # built from deploy/Containerfile
  tag: "" # the default is the chart's appVersion
  digest: "" # sha256:...; takes precedence over the tag
  pullPolicy: ""
imagePullSecrets: []

auth:
  # The Secret that contains the password. The default is the Service's name. The chart never generates a password.
  existingSecret: ""
  passwordKey: password
  # Creates that Secret instead. Helm then also stores the password in the release.
  password: ""
  # A key of the same Secret that contains a users file; see docs/users.md.
  usersKey: ""
  # The user that the chart's jobs log in as, with the password above.
  user: default

# The secret with which the nodes authenticate each other. Several replicas need it, unless tls.peers is required and
# TLS is enabled. The chart never generates it.
clusterSecret:
  # A Secret that only the nodes read, and so not the password's.
  existingSecret: ""
  key: secret
  # Whether pods start without that Secret, for certificates that extraEnvFrom may turn on. The nodes then get the
  # secret as a variable instead of a file.
  optional: false

# Where the fencing tokens start after a reinstall or a restore: compact (the server's default), clock or one.
# Set it to clock if your resources have seen 16-digit tokens, as from a cluster that 0.12.0 or earlier created.
initialToken: ""

tls:
  enabled: false
  # The Secret with tls.crt, tls.key and ca.crt. The default is NAME-tls.
  existingSecret: ""
  # A cert-manager issuer that creates the Secret instead, such as { kind: ClusterIssuer, name: internal-ca }.
  issuerRef: {}
  # Whether the plaintext client port stays open.
  allowPlaintext: false
  # TLS between nodes: required, or optional while you enable TLS on a running cluster.
  peers: required
  # Whether clients need a certificate: none, optional or required.
  clientCertificates: none
  # A Secret with tls.crt, tls.key and ca.crt for the chart's jobs and the console, if clients need a certificate.
  clientSecret: ""

# The limit on the size of the data, such as 64Mi. The default is the most that the memory limit and the volume allow.
# A node needs 5 times as much memory plus 256Mi, and 12 times as much disk space. 95% of storage.size counts.
maxmemory: ""
resources:
  requests: { cpu: 500m, memory: 768Mi }
  limits: { memory: 768Mi }
storage:
  size: 1Gi
  className: "" # the default is the cluster's default class

# Other settings of `resplock serve`, such as { log-format: json, sentinel-name: mymaster }; see docs/settings.md.
# To give up a cluster with ignore-cluster, upgrade without --wait, delete that cluster's claims, and then delete all
# pods. Remove the setting once the cluster is healthy.
settings: {}

# Whether the nodes run in different zones and on different machines: preferred, required or none. With required, a pod
# stays pending rather than break the spread. Required zone spread needs at least three zones.
spread:
  zones: preferred
  hosts: preferred
# Added to the rule of spread.hosts. Jobs and the console get only the nodeAffinity.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# The nodes' service account. No pod mounts its token. Jobs and the console use it only if the chart does not create it.
serviceAccount:
  create: false
  name: "" # the default is the Service's name if the chart creates it, and otherwise the namespace's default account
  annotations: {}
# For all pods: the nodes, the jobs and the console.
podAnnotations: {}
podLabels: {}
# Set these to null if the platform assigns IDs, as OpenShift does. The image runs as any user.
podSecurityContext:
  runAsUser: 7379
  runAsGroup: 7379
  fsGroup: 7379
# For the nodes' containers.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# With NodePort or LoadBalancer, enable TLS, and add the external name to the certificate.
service:
  type: "" # ClusterIP (the default), NodePort or LoadBalancer
  loadBalancerSourceRanges: []
  annotations: {}
  ipFamilyPolicy: PreferDualStack
podDisruptionBudget:
  enabled: true
networkPolicy:
  enabled: true
  # The pods that may connect to the client ports, as the `from` list of an ingress rule. The default is all.
  clients: []

# The web console, behind the Service NAME-console on port 7400. Expose it only through HTTPS.
console:
  enabled: false
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 256Mi }

backup:
  # An existing PersistentVolumeClaim. If it is set, a CronJob writes backups to it. It outlives the release.
  existingClaim: ""
  schedule: "5 3 * * *"
  keep: 7

# Renders the volume and the pod for a restore. Use it only with `helm template --show-only templates/restore.yaml`.
restore: false

# These need the Prometheus Operator.
metrics:
  serviceMonitor: false # the job name is NAMESPACE/NAME
  alerts: true # a PrometheusRule, together with the ServiceMonitor
  lockAgeAlertSeconds: 0 # alert if a lock is held for longer than this; 0 for never
  # Up to 32 key patterns with a lock age of their own, and the seconds after which each alerts (0 for never), such as
  # { "jobs/*": 3600 }. Changing the patterns restarts the nodes.
  lockAgePatterns: {}
  interval: 15s
  labels: {} # the labels by which your Prometheus selects both
