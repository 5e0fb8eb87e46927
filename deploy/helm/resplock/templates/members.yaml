# Running nodes reread this list. A rolling update alone could not add nodes: it waits until the new pods are ready,
# and they are not ready until a leader that lists them has added them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "resplock.name" . }}-members
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
data:
  members: |
    {{- $name := include "resplock.name" . }}
    {{- range until (int .Values.replicas) }}
    {{ $name }}-{{ . }}={{ $name }}-{{ . }}.${NODES_DOMAIN}:7379
    {{- end }}
