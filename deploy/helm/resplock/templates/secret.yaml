{{- with .Values.auth.password -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "resplock.name" $ }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list $ "server") | nindent 4 }}
data:
  {{ quote $.Values.auth.passwordKey }}: {{ b64enc . | quote }}
{{- end }}
