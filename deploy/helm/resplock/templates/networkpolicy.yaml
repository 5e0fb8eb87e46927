{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "resplock.name" . -}}
# Only the nodes need the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
spec:
  podSelector: { matchLabels: {{ include "resplock.selector" . }} }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7379 }, { port: 7380 }] # both, because nodes keep their old ports until they restart
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: resplock, app.kubernetes.io/instance: {{ quote $.Release.Name }} }
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{ port: 9379 }]
    - from: [{ podSelector: { matchLabels: {{ include "resplock.selector" . }} } }]
      ports: [{ port: 17379 }]
{{- end }}
