# The values from which `make chart` generates deploy/kubernetes.yaml, for a release named resplock.
image:
  tag: latest

# With deploy/kubernetes-tls.yaml, the nodes need no cluster secret.
clusterSecret: { existingSecret: resplock-cluster, optional: true }

# deploy/kubernetes-tls.yaml enables TLS by creating these optional objects.
extraEnvFrom:
  - configMapRef: { name: resplock-tls, optional: true }
extraVolumeMounts:
  - { name: tls, mountPath: /tls, readOnly: true }
extraVolumes:
  - name: tls
    secret: { secretName: resplock-tls, optional: true, defaultMode: 0440 }
