# Recommended values for production; see docs/kubernetes.md#production-values. Pass your own file after this one, with
# the image and, if cert-manager issues the certificate, tls.issuerRef.

replicas: 3

# Certificates for the nodes, and TLS for clients.
tls:
  enabled: true

# One machine per node. With three or more zones, also require the zone spread.
spread:
  hosts: required
  zones: preferred

# About 600,000 locks. A node uses one core. There is no CPU limit, because throttling delays heartbeats and renewals.
resources:
  requests: { cpu: 1, memory: 2Gi }
  limits: { memory: 2Gi }
storage:
  size: 10Gi # cannot be changed by an upgrade; choose a className with fast syncs

settings:
  log-format: json
  upgrade-after: 7d # the time in which you can roll back an upgrade

# Create this claim before you install the chart.
backup:
  existingClaim: lock-backups

# Needs the Prometheus Operator. Otherwise, set this to false, and load deploy/prometheus-alerts.yml yourself.
metrics:
  serviceMonitor: true
