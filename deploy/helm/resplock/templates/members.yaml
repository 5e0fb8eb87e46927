# Running nodes reread this list. A rolling update alone could not add nodes: it waits until the new pods are ready,
# and they are not ready until a leader that lists them has added them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "resplock.name" . }}-members
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
data:
  {{- if ne (include "resplock.tag" .) "latest" }}
  {{- $domain := .Values.nodesDomain | default (printf "%s-nodes.%s.svc" (include "resplock.name" .) .Release.Namespace) }}
  variable: {{ include "resplock.members" (list . $domain) }}
  {{- end }}
  members: |
    {{- include "resplock.members" (list . "${NODES_DOMAIN}") | replace "," "\n" | nindent 4 }}
