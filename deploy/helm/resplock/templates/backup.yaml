{{- if .Values.backup.existingClaim -}}
{{- $name := include "resplock.name" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "backup") | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        metadata:
          {{- include "resplock.podMetadata" (list . "backup") | nindent 10 }}
        spec:
          {{- include "resplock.clientPod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              args: [backup, --keep={{ int .Values.backup.keep }}, /backups/{{ $name }}.backup]
              resources: {{ include "resplock.dataResources" . }}
              {{- include "resplock.jobContainer" . | nindent 14 }}
                - { name: backups, mountPath: /backups }
          volumes: {{- include "resplock.clientVolumes" . | nindent 12 }}
            - { name: backups, persistentVolumeClaim: { claimName: {{ quote .Values.backup.existingClaim }} } }
{{- end }}
