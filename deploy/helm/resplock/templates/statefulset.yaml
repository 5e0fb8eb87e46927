{{- $name := include "resplock.name" . -}}
{{- $selector := include "resplock.selector" . -}}
{{- $tls := .Values.tls -}}
{{- $stopWait := include "resplock.stopWait" . -}}
{{- $secret := include "resplock.clusterSecret" . -}}
{{- $secretKey := include "resplock.clusterSecretKey" . -}}
{{- /* Commands in the container inherit a variable. But a file cannot be optional: a node rejects a missing one. */ -}}
{{- $mountsSecret := and $secret (not (dig "optional" false (.Values.clusterSecret | default dict))) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicas }} # must match the member list and the disruption budget; see docs/kubernetes.md#scaling
  podManagementPolicy: Parallel # a new cluster bootstraps only when all nodes are reachable
  {{- $strategy := .Values.updateStrategy | default dict }}
  {{- if eq ($strategy.type | default "") "OnDelete" }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  {{- /* Without a partition, a deleted pod would return with the old template, so an upgrade could not repair it. */}}
  updateStrategy: { type: RollingUpdate, rollingUpdate: {{ merge (deepCopy ($strategy.rollingUpdate | default dict)) (dict "partition" 0) | toJson }} }
  {{- end }}
  selector: { matchLabels: {{ $selector }} }
  template:
    metadata:
      labels: {{- include "resplock.podLabels" (list . "server") | nindent 8 }}
      {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
      {{- with .Values.auth.password }}
      {{- /* Restarts the nodes when the password changes. A full hash would let readers verify guesses. */}}
      {{- $_ := set $annotations "checksum/password" (sha256sum . | trunc 4) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "resplock.pod" . | nindent 6 }}
      {{- with include "resplock.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add $stopWait 40 }} # a node keeps running while the quorum needs it
      {{- with include "resplock.affinity" . }}
      affinity: {{- . | nindent 8 }}
      {{- end }}
      {{- if ne .Values.spread.zones "none" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if eq .Values.spread.zones "required" }}
          minDomains: {{ min 3 (int .Values.replicas) }}
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector: { matchLabels: {{ $selector }} }
      {{- end }}
      containers:
        - name: resplock
          {{- include "resplock.container" . | nindent 10 }}
          # Flags, because `resplock status` in this container would take the variables for the address to connect to.
          args: [serve, "--host=*"{{ if not (include "resplock.hasPlaintext" .) }}, --port=0{{ end }}]
          env:
            - name: RESPLOCK_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: RESPLOCK_REQUIREPASS
              valueFrom: {{ include "resplock.password" . }}
            {{- if $mountsSecret }}
            - { name: RESPLOCK_CLUSTER_SECRET_FILE, value: /etc/resplock/cluster-secret/secret }
            {{- else if $secret }}
            - name: RESPLOCK_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: {{ quote $secretKey }}, optional: true } }
            {{- end }}
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Clients discover the nodes by these host names, so the names must also resolve in other namespaces.
            # A node refuses to start if its name changes. For a cluster that was created with the manifest of
            # 0.4.0 or earlier, set this value to resplock-nodes.
            - name: NODES_DOMAIN
              value: {{ .Values.nodesDomain | default (print $name "-nodes.$(POD_NAMESPACE).svc") }}
            - { name: RESPLOCK_CLUSTER_FILE, value: /etc/resplock/cluster/members }
            - { name: RESPLOCK_AUTO_JOIN, value: "true" }
            - { name: RESPLOCK_AUTO_REMOVE, value: "true" }
            - { name: RESPLOCK_STOP_WAIT, value: {{ quote $stopWait }} }
            {{- with .Values.initialToken }}
            - { name: RESPLOCK_INITIAL_TOKEN, value: {{ . }} }
            {{- else }}
            # If 0.12.0 or earlier created the cluster, uncomment this, or a reinstall would lower its fencing tokens.
            # - { name: RESPLOCK_INITIAL_TOKEN, value: clock }
            {{- end }}
            - { name: RESPLOCK_METRICS_PORT, value: "9379" }
            {{- with .Values.metrics.lockAgePatterns }}
            {{- /* Kubernetes would expand $(NAME), and reduces $$ to $. */}}
            - { name: RESPLOCK_LOCK_AGE_PATTERNS, value: {{ keys . | sortAlpha | join "," | replace "$" "$$" | quote }} }
            {{- end }}
            # The default maxmemory follows this size and the memory limit; see docs/kubernetes.md#sizing.
            - { name: RESPLOCK_DISK_SIZE, value: {{ include "resplock.diskMebibytes" . }}mb }
            {{- with .Values.maxmemory }}
            - { name: RESPLOCK_MAXMEMORY, value: {{ include "resplock.mebibytes" (list "maxmemory" .) }}mb }
            {{- end }}
            {{- if .Values.auth.usersKey }}
            - { name: RESPLOCK_USERS_FILE, value: /etc/resplock/auth/users }
            {{- end }}
            {{- if ne .Values.auth.user "default" }}
            - { name: RESPLOCK_USER, value: {{ quote .Values.auth.user }} }
            {{- end }}
            {{- if $tls.enabled }}
            {{- $modes := dict "none" "no" "optional" "optional" "required" "yes" }}
            - { name: RESPLOCK_TLS_PORT, value: "7380" }
            - { name: RESPLOCK_TLS_CERT_FILE, value: /tls/tls.crt }
            - { name: RESPLOCK_TLS_KEY_FILE, value: /tls/tls.key }
            - { name: RESPLOCK_TLS_CA_CERT_FILE, value: /tls/ca.crt }
            - { name: RESPLOCK_TLS_AUTH_CLIENTS, value: {{ get $modes $tls.clientCertificates | quote }} }
            - { name: RESPLOCK_TLS_CLUSTER, value: {{ include "resplock.peerTls" . | quote }} }
            {{- if not (hasKey (.Values.settings | default dict) "tls-cluster-names") }}
            - { name: RESPLOCK_TLS_CLUSTER_NAMES, value: "*.$(NODES_DOMAIN)" }
            {{- end }}
            # For commands that run in this container.
            - { name: RESPLOCK_URL, value: "rediss://$(RESPLOCK_NODE_ID).$(NODES_DOMAIN):7380" }
            - { name: RESPLOCK_CERT, value: /tls/tls.crt }
            - { name: RESPLOCK_KEY, value: /tls/tls.key }
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            {{- /* toJson, because a large number would otherwise be printed with an exponent. */}}
            - name: RESPLOCK_{{ $key | upper | replace "-" "_" }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            {{- if include "resplock.hasPlaintext" . }}
            - { name: redis, containerPort: 7379 }
            {{- end }}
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
          resources: {{- .Values.resources | default dict | toYaml | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: members, mountPath: /etc/resplock/cluster, readOnly: true }
            {{- if $mountsSecret }}
            - { name: cluster-secret, mountPath: /etc/resplock/cluster-secret, readOnly: true }
            {{- end }}
            {{- if .Values.auth.usersKey }}
            - { name: auth, mountPath: /etc/resplock/auth, readOnly: true }
            {{- end }}
            {{- if $tls.enabled }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: members, configMap: { name: {{ $name }}-members } }
        {{- if $mountsSecret }}
        - name: cluster-secret
          secret: { secretName: {{ quote $secret }}, defaultMode: 0440, items: [{ key: {{ quote $secretKey }}, path: secret }] }
        {{- end }}
        {{- with .Values.auth.usersKey }}
        - name: auth
          secret:
            secretName: {{ include "resplock.secret" $ | quote }}
            defaultMode: 0440
            items: [{ key: {{ quote . }}, path: users }]
        {{- end }}
        {{- if $tls.enabled }}
        - name: tls
          secret: { secretName: {{ include "resplock.tlsSecret" . | quote }}, defaultMode: 0440 }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "resplock.claim" . | nindent 8 }}
