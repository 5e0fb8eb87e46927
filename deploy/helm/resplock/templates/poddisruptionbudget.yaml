{{- if .Values.podDisruptionBudget.enabled -}}
{{- $replicas := int .Values.replicas -}}
# The number is absolute, because `kubectl scale` changes the number of pods, but not the size of the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "resplock.name" . }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "server") | nindent 4 }}
spec:
  minAvailable: {{ max (sub $replicas 1) (add1 (div $replicas 2)) }}
  selector: { matchLabels: {{ include "resplock.selector" . }} }
{{- end }}
