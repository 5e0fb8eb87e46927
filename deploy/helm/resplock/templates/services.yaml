{{- $name := include "resplock.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.service.type }}
  type: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ipFamilyPolicy: {{ .Values.service.ipFamilyPolicy }}
  selector: {{ include "resplock.selector" . }}
  ports: # appProtocol keeps service meshes from parsing the traffic as Redis's
    # A named target reaches only the pods that have this port, so closing it does not cut off pods that still serve it.
    - { name: redis, port: 7379, targetPort: redis, appProtocol: tcp }
    - { name: redis-tls, port: 7380, appProtocol: tcp }
---
# A headless service that gives each node a DNS name. Nodes must be able to resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ipFamilyPolicy: {{ .Values.service.ipFamilyPolicy }}
  selector: {{ include "resplock.selector" . }}
  ports:
    {{- if include "resplock.hasPlaintext" . }}
    - { name: redis, port: 7379, appProtocol: tcp }
    {{- end }}
    - { name: redis-tls, port: 7380, appProtocol: tcp }
    - { name: peers, port: 17379, appProtocol: tcp }
    - { name: metrics, port: 9379, appProtocol: http }
