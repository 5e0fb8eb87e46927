{{- /*
The first node's claim, and an idle pod in which the operator runs `resplock restore`. An init container would need
the backups on every node's machine, which a ReadWriteOnce claim does not allow.

The claim must never become part of a release, or Helm would delete it later. Only `helm template` has no `lookup`.
*/ -}}
{{- if .Values.restore }}
{{- if or .Release.IsUpgrade (lookup "v1" "ServiceAccount" .Release.Namespace "default") }}
{{- fail "use restore=true only with `helm template --show-only templates/restore.yaml`; see docs/kubernetes.md#restoring" }}
{{- end }}
{{- $name := include "resplock.name" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  {{- include "resplock.namespace" $ }}
  labels: {{ include "resplock.selector" . }}
  annotations: { helm.sh/resource-policy: keep }
spec: {{- include "resplock.claim" . | nindent 2 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-restore
  {{- include "resplock.namespace" $ }}
  {{- include "resplock.podMetadata" (list . "restore") | nindent 2 }}
spec:
  {{- include "resplock.clientPod" . | nindent 2 }}
  terminationGracePeriodSeconds: 1 # sleep ignores SIGTERM as the container's first process
  containers:
    - name: restore
      {{- include "resplock.container" . | nindent 6 }}
      command: [sleep, infinity]
      {{- with .Values.initialToken }}
      env: [{ name: RESPLOCK_INITIAL_TOKEN, value: {{ . }} }]
      {{- end }}
      resources: {{ include "resplock.dataResources" . }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: tmp, mountPath: /tmp }
        {{- if .Values.backup.existingClaim }}
        - { name: backups, mountPath: /backups }
        {{- end }}
  volumes:
    - { name: data, persistentVolumeClaim: { claimName: data-{{ $name }}-0 } }
    - { name: tmp, emptyDir: {} }
    {{- with .Values.backup.existingClaim }}
    - { name: backups, persistentVolumeClaim: { claimName: {{ quote . }} } }
    {{- end }}
{{- end }}
