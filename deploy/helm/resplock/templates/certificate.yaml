{{- with .Values.tls.issuerRef -}}
{{- $name := include "resplock.name" $ }}{{ $namespace := $.Release.Namespace -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list $ "server") | nindent 4 }}
spec:
  secretName: {{ include "resplock.tlsSecret" $ }}
  issuerRef: {{- toYaml . | nindent 4 }}
  usages: [digital signature, key encipherment, server auth, client auth] # a node is also a client of its peers
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ $namespace }}
    - {{ $name }}.{{ $namespace }}.svc
    - {{ $name }}.{{ $namespace }}.svc.{{ $.Values.clusterDomain | default "cluster.local" }}
    - "*.{{ $.Values.nodesDomain | default (printf "%s-nodes.%s.svc" $name $namespace) }}"
{{- end }}
