{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "resplock.serviceAccount" . }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
  {{- with $account.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
