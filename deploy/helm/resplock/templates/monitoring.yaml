{{- if .Values.metrics.serviceMonitor -}}
{{- $name := include "resplock.name" . -}}
{{- $job := printf "%s/%s" .Release.Namespace $name -}}
{{- $release := printf "%s/%s" .Release.Namespace .Release.Name -}}
{{- $labels := merge (include "resplock.labels" (list . "server") | fromYaml) (.Values.metrics.labels | default dict) -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector: { matchLabels: {{ include "resplock.selector" . }} }
  endpoints:
    - port: metrics # only the headless service has it, and that also lists the nodes that are not ready
      interval: {{ .Values.metrics.interval }}
      relabelings: # the alerts aggregate by job, so each cluster needs its own
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
        - { action: replace, targetLabel: helm_release, replacement: {{ $release }} }
{{- if .Values.metrics.alerts }}
{{- $alerts := .Files.Get "files/prometheus-alerts.yml" | fromYaml }}
{{- range $group := $alerts.groups }}
{{- range $rule := $group.rules }}
{{- /* Restrict each rule to this release. */}}
{{- $expr := regexReplaceAll "\\{job=~\"[^\"]*\"\\}" $rule.expr (printf "{job=%q}" $job) }}
{{- if and (eq $rule.alert "ResplockLockHeldTooLong") $.Values.metrics.lockAgeAlertSeconds }}
{{- $expr = replace "+Inf" ($.Values.metrics.lockAgeAlertSeconds | int64 | toString) $expr }}
{{- end }}
{{- $_ := set $rule "expr" (regexReplaceAll "\\bresplock_\\w+" $expr (printf "${0}{job=%q}" $job)) }}
{{- if eq $rule.alert "ResplockLockHeldTooLongByPattern" }}
{{- /* One comparison for each pattern that has a threshold. */}}
{{- $terms := list }}
{{- range $pattern, $seconds := $.Values.metrics.lockAgePatterns }}
{{- if $seconds }}
{{- $term := replace "+Inf" ($seconds | int64 | toString) $rule.expr }}
{{- $terms = append $terms (replace "}" (printf ",pattern=%q}" $pattern) $term) }}
{{- end }}
{{- end }}
{{- $_ := set $rule "expr" (join " or " $terms | default $rule.expr) }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups:
    {{- toYaml $alerts.groups | nindent 4 }}
    - name: resplock-release
      rules:
        # The nodes cannot detect this change, because the two clusters share no name and no volume.
        - alert: ResplockClusterRenamed
          expr: count by (helm_release) (count by (helm_release, job) (count_over_time(up{helm_release={{ quote $release }}}[1h]))) > 1
          labels: { severity: critical }
          annotations:
            summary: The release {{ $release }} was renamed, so a second cluster can grant locks that are still held.
            runbook: docs/kubernetes.md#a-renamed-release
{{- end }}
{{- end }}
