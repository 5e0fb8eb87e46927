{{- $name := include "resplock.name" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.podLabels" (list . "test") | nindent 4 }}
  annotations:
    {{- merge (dict "helm.sh/hook" "test") (.Values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "resplock.clientPod" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 120
  containers:
    - name: test
      args: [run, --lock, helm-test, --wait, "60", --, printenv, RESPLOCK_FENCING_TOKEN]
      resources: {{ include "resplock.smallResources" . }}
      {{- include "resplock.jobContainer" . | nindent 6 }}
  volumes: {{- include "resplock.clientVolumes" . | nindent 4 }}
