{{- if .Values.networkPolicy.enabled -}}
{{- $name := include "resplock.name" . -}}
# The peer port has no password, so only the nodes may connect to it. This policy also applies when TLS is enabled.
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
