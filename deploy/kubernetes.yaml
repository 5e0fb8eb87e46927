# Generated from deploy/helm by `make chart`. See docs/kubernetes.md, also before you upgrade or scale.
#
# A three-node cluster, which tolerates the loss of one node. Before you apply this file, push the image
# built from deploy/Containerfile, set `image` below, and create the password and the cluster secret:
# kubectl create secret generic resplock --from-literal=password=...
# kubectl create secret generic resplock-cluster --from-literal=secret="$(openssl rand -hex 32)"
# Clients connect to resplock:7379, or to resplock.NAMESPACE:7379 from another namespace. For TLS, see
# kubernetes-tls.yaml.
# Only the nodes need the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: resplock
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
spec:
  podSelector: { matchLabels: { app: "resplock" } }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7379 }, { port: 7380 }] # both, because nodes keep their old ports until they restart
    - ports: [{ port: 9379 }]
    - from: [{ podSelector: { matchLabels: { app: "resplock" } } }]
      ports: [{ port: 17379 }]
---
# The number is absolute, because `kubectl scale` changes the number of pods, but not the size of the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: resplock
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
spec:
  minAvailable: 2
  selector: { matchLabels: { app: "resplock" } }
---
# Running nodes reread this list. A rolling update alone could not add nodes: it waits until the new pods are ready,
# and they are not ready until a leader that lists them has added them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: resplock-members
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
data:
  members: |
    resplock-0=resplock-0.${NODES_DOMAIN}:7379
    resplock-1=resplock-1.${NODES_DOMAIN}:7379
    resplock-2=resplock-2.${NODES_DOMAIN}:7379
---
apiVersion: v1
kind: Service
metadata:
  name: resplock
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
spec:
  ipFamilyPolicy: PreferDualStack
  selector: { app: "resplock" }
  ports: # appProtocol keeps service meshes from parsing the traffic as Redis's
    # A named target reaches only the pods that have this port, so closing it does not cut off pods that still serve it.
    - { name: redis, port: 7379, targetPort: redis, appProtocol: tcp }
    - { name: redis-tls, port: 7380, appProtocol: tcp }
---
# A headless service that gives each node a DNS name. Nodes must be able to resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: resplock-nodes
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ipFamilyPolicy: PreferDualStack
  selector: { app: "resplock" }
  ports:
    - { name: redis, port: 7379, appProtocol: tcp }
    - { name: redis-tls, port: 7380, appProtocol: tcp }
    - { name: peers, port: 17379, appProtocol: tcp }
    - { name: metrics, port: 9379, appProtocol: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: resplock
  labels:
    app: "resplock"
    app.kubernetes.io/name: resplock
    app.kubernetes.io/instance: "resplock"
    app.kubernetes.io/component: server
spec:
  serviceName: resplock-nodes
  replicas: 3 # must match the member list and the disruption budget; see docs/kubernetes.md#scaling
  podManagementPolicy: Parallel # a new cluster bootstraps only when all nodes are reachable
  updateStrategy: { type: RollingUpdate, rollingUpdate: {"partition":0} }
  selector: { matchLabels: { app: "resplock" } }
  template:
    metadata:
      labels:
        app: resplock
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: resplock
        app.kubernetes.io/name: resplock
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
        fsGroup: 7379
        runAsGroup: 7379
        runAsUser: 7379
      terminationGracePeriodSeconds: 86440 # a node keeps running while the quorum needs it
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: resplock
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: "resplock" } }
      containers:
        - name: resplock
          image: resplock
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # Flags, because `resplock status` in this container would take the variables for the address to connect to.
          args: [serve, "--host=*"]
          env:
            - name: RESPLOCK_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: RESPLOCK_REQUIREPASS
              valueFrom: { secretKeyRef: { name: "resplock", key: "password" } }
            - name: RESPLOCK_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: "resplock-cluster", key: "secret", optional: true } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Clients discover the nodes by these host names, so the names must also resolve in other namespaces.
            # A node refuses to start if its name changes. For a cluster that was created with the manifest of
            # 0.4.0 or earlier, set this value to resplock-nodes.
            - name: NODES_DOMAIN
              value: resplock-nodes.$(POD_NAMESPACE).svc
            - { name: RESPLOCK_CLUSTER_FILE, value: /etc/resplock/cluster/members }
            - { name: RESPLOCK_AUTO_JOIN, value: "true" }
            - { name: RESPLOCK_AUTO_REMOVE, value: "true" }
            - { name: RESPLOCK_STOP_WAIT, value: "86400" }
            # If 0.12.0 or earlier created the cluster, uncomment this, or a reinstall would lower its fencing tokens.
            # - { name: RESPLOCK_INITIAL_TOKEN, value: clock }
            - { name: RESPLOCK_METRICS_PORT, value: "9379" }
            # The default maxmemory follows this size and the memory limit; see docs/kubernetes.md#sizing.
            - { name: RESPLOCK_DISK_SIZE, value: 972mb }
          envFrom:
            - configMapRef:
                name: resplock-tls
                optional: true
          ports:
            - { name: redis, containerPort: 7379 }
            - { name: redis-tls, containerPort: 7380 }
            - { name: peers, containerPort: 17379 }
            - { name: metrics, containerPort: 9379 }
          # Keep serving until the pod's removal from the service has propagated. Two such delays also outlast a DNS
          # cache of 30 s, so that two restarted nodes can reach each other before the third one stops.
          lifecycle:
            preStop: { exec: { command: [sleep, "15"] } }
          startupProbe: # a node does not respond while it loads its data, which is slow with millions of locks
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 40
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
            terminationGracePeriodSeconds: 40 # a node that hangs must not get the pod's long grace period
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 1 # a removed node must leave the service well within its clients' TTLs
            timeoutSeconds: 5
          resources:
            limits:
              memory: 768Mi
            requests:
              cpu: 500m
              memory: 768Mi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: members, mountPath: /etc/resplock/cluster, readOnly: true }
            - mountPath: /tls
              name: tls
              readOnly: true
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: members, configMap: { name: resplock-members } }
        - name: tls
          secret:
            defaultMode: 288
            optional: true
            secretName: resplock-tls
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: "1Gi" } }
