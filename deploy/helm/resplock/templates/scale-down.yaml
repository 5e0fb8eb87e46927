{{- /*
Removes the nodes beyond `replicas` from the cluster before Kubernetes deletes their pods. If that is not safe, the job
fails, and Helm changes nothing. A second job then waits until all remaining nodes have the shorter list. Without it,
scaling up again too soon would find the removed IDs still blocked.

An upgrade runs the jobs only if it lowers `replicas`, so that other upgrades also work while the cluster is down. Where
`lookup` finds nothing, the first job reads the current list, and contacts the cluster only if that list is longer.

A rollback runs the hooks of its target revision, which knows neither the size that it will replace, nor the current
password and TLS mode. It therefore leaves the removal to the nodes (--auto-remove).
*/ -}}
{{- $name := include "resplock.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $listed := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") | dig "data" "members" "" }}
{{- $shrinks := or (contains (printf "%s-%d=" $name $replicas) $listed) (and .Release.IsUpgrade (not $listed)) }}
{{- if and $shrinks (include "resplock.checksUpgrades" .) (lt $replicas 9) }}
{{- range $phase, $suffix := dict "pre" "scale-down" "post" "scaled-down" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $suffix }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "scale-down") | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $phase }}-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "resplock.podMetadata" (list . "scale-down") | nindent 6 }}
    spec:
      {{- include "resplock.clientPod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: remove
          {{- if eq $phase "pre" }}
          # grep exits with 1 if the list exists, and has no node to remove.
          command: [sh, -c, 'grep -qs "^{{ $name }}-{{ $replicas }}=" /members/members; [ $? = 1 ] || exec resplock "$@"', sh]
          {{- end }}
          args:
            - remove
            {{- if eq $phase "pre" }}
            - --wait=40 # DNS caches can hold the old address of a restarted pod for 30 s
            {{- else }}
            - --wait=240 # the kubelet can take over a minute to update the list
            - --unlisted
            {{- end }}
            {{- range untilStep 8 (sub $replicas 1 | int) -1 }}
            - {{ $name }}-{{ . }}
            {{- end }}
          resources: {{ include "resplock.smallResources" . }}
          {{- include "resplock.jobContainer" . | nindent 10 }}
            - { name: members, mountPath: /members, readOnly: true }
      volumes: {{- include "resplock.clientVolumes" . | nindent 8 }}
        - { name: members, configMap: { name: {{ $name }}-members, optional: true } }
{{- end }}
{{- end }}
{{- end }}
