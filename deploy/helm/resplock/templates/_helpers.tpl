{{/* The name of the Service and the StatefulSet, and the prefix of all other names. */}}
{{- define "resplock.name" -}}
{{- $release := .Release.Name -}}
{{- .Values.fullnameOverride | default (contains "resplock" $release | ternary $release (print $release "-resplock")) -}}
{{- end }}

{{/* Selects the nodes. Selectors are immutable, so this must stay what the manifest of 0.5.0 used. */}}
{{- define "resplock.selector" -}}
{ app: {{ include "resplock.name" . | quote }} }
{{- end }}

{{/* The labels of an object. Takes the root context and a component. Only the nodes' objects match the selector. */}}
{{- define "resplock.labels" -}}
{{- $root := index . 0 }}{{ $component := index . 1 }}{{ $name := include "resplock.name" $root -}}
app: {{ eq $component "server" | ternary $name (print $name "-" $component) | quote }}
app.kubernetes.io/name: resplock
app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
app.kubernetes.io/component: {{ $component }}
{{- with $root.Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/*
The namespace field, for tools that apply rendered manifests. `helm template` assumes "default" if it is given no
namespace, and such a manifest must work in any namespace.
*/}}
{{- define "resplock.namespace" -}}
{{- if ne .Release.Namespace "default" }}
  namespace: {{ quote .Release.Namespace }}
{{- end }}
{{- end }}

{{/* The labels of a pod. Takes the root context and a component. */}}
{{- define "resplock.podLabels" -}}
{{- $own := (index . 0).Values.podLabels | default dict -}}
{{- merge (deepCopy $own) (include "resplock.labels" . | fromYaml) | toYaml -}}
{{- end }}

{{/* The labels and annotations of a pod that is not a node. Takes the root context and a component. */}}
{{- define "resplock.podMetadata" -}}
labels: {{- include "resplock.podLabels" . | nindent 2 }}
{{- with (index . 0).Values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The image's tag. Helm reads a number in a values file as a float, which it would print with an exponent. */}}
{{- define "resplock.tag" -}}
{{- $tag := .Values.image.tag -}}
{{- kindIs "string" $tag | ternary ($tag | default .Chart.AppVersion) (int64 $tag) -}}
{{- end }}

{{- define "resplock.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (ternary (include "resplock.name" .) "" (eq true ($account.create | default false))) -}}
{{- end }}

{{/* The seconds for which a node delays its shutdown. `helm upgrade --reuse-values` omits values that are new. */}}
{{- define "resplock.stopWait" -}}
{{- dig "stopWaitSeconds" 86400 (.Values.safeguards | default dict) | int64 -}}
{{- end }}

{{/* Not empty if `helm upgrade` checks a change against the running cluster. */}}
{{- define "resplock.checksUpgrades" -}}
{{- if dig "checkUpgrades" true (.Values.safeguards | default dict) }}true{{ end -}}
{{- end }}

{{/* The nodes' --tls-cluster mode. */}}
{{- define "resplock.peerTls" -}}
{{- .Values.tls.enabled | ternary (eq .Values.tls.peers "required" | ternary "yes" "optional") "no" -}}
{{- end }}

{{- define "resplock.secret" -}}
{{- .Values.auth.existingSecret | default (include "resplock.name" .) -}}
{{- end }}

{{- define "resplock.password" -}}
{ secretKeyRef: { name: {{ include "resplock.secret" . | quote }}, key: {{ .Values.auth.passwordKey | quote }} } }
{{- end }}

{{/* Not empty if the nodes use a cluster secret. Certificates replace it, and a 0.12 image does not support it. */}}
{{- define "resplock.usesClusterSecret" -}}
{{- $isOld := and (hasPrefix "0.12." (include "resplock.tag" .)) (not .Values.image.digest) -}}
{{- if not (or $isOld (eq (include "resplock.peerTls" .) "yes")) }}true{{ end -}}
{{- end }}

{{/* The name of the Secret with the cluster secret. Empty if the nodes get none. */}}
{{- define "resplock.clusterSecret" -}}
{{- if include "resplock.usesClusterSecret" . }}{{ dig "existingSecret" "" (.Values.clusterSecret | default dict) }}{{ end -}}
{{- end }}

{{- define "resplock.clusterSecretKey" -}}
{{- dig "key" "secret" (.Values.clusterSecret | default dict) -}}
{{- end }}

{{- define "resplock.tlsSecret" -}}
{{- .Values.tls.existingSecret | default (print (include "resplock.name" .) "-tls") -}}
{{- end }}

{{/* Not empty if the plaintext client port is open. */}}
{{- define "resplock.hasPlaintext" -}}
{{- if or (not .Values.tls.enabled) .Values.tls.allowPlaintext }}true{{ end -}}
{{- end }}

{{/* Converts a quantity to whole MiB. Takes the value's name and the quantity. */}}
{{- define "resplock.mebibytes" -}}
{{- $name := index . 0 }}{{ $value := index . 1 -}}
{{- $text := kindIs "string" $value | ternary $value (int64 $value | toString) -}}
{{- if not (regexMatch "^[0-9]+(\\.[0-9]+)?(Ki|[kMGT]|[MGT]i)?$" $text) -}}
{{- fail (printf "%s is %q; expected a size such as 512Mi or 2Gi" $name $text) -}}
{{- end -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $number := regexFind "^[0-9.]+" $text -}}
{{- div (mulf $number (get $units (trimPrefix $number $text)) | int64) 1048576 -}}
{{- end }}

{{/* Converts a CPU quantity to millicores. Takes the value's name and the quantity. */}}
{{- define "resplock.millicores" -}}
{{- $name := index . 0 }}{{ $text := index . 1 | toString -}}
{{- if not (regexMatch "^([0-9]+m|[0-9]*\\.?[0-9]+)$" $text) -}}
{{- fail (printf "%s is %q; expected a number of CPUs, such as 500m or 2" $name $text) -}}
{{- end -}}
{{- hasSuffix "m" $text | ternary (trimSuffix "m" $text) (mulf (float64 $text) 1000) | int64 -}}
{{- end }}

{{/* The usable space of a volume, in MiB. The file system's own structures take up to 5%. */}}
{{- define "resplock.diskMebibytes" -}}
{{- div (mul (include "resplock.mebibytes" (list "storage.size" .Values.storage.size)) 95) 100 -}}
{{- end }}

{{/* The fields that all pods share. They meet the restricted Pod Security Standard. */}}
{{- define "resplock.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- $context := .Values.podSecurityContext | default dict }}
securityContext:
  runAsNonRoot: {{ ne (toString $context.runAsNonRoot) "false" }}
  seccompProfile: {{ with $context.seccompProfile }}{{ toJson . }}{{ else }}{ type: RuntimeDefault }{{ end }}
  {{- range $key, $value := omit $context "runAsNonRoot" "seccompProfile" }}
  {{- if not (kindIs "invalid" $value) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields of a pod that is not a node. Rules about other pods are meant for the nodes, so it omits those. */}}
{{- define "resplock.clientPod" -}}
{{ include "resplock.pod" . }}
{{- /* Hooks and the restore pod can run before the chart has created its service account. */}}
{{- $account := .Values.serviceAccount | default dict }}
{{- if and $account.name (not $account.create) }}
serviceAccountName: {{ quote $account.name }}
{{- end }}
{{- with (.Values.affinity | default dict).nodeAffinity }}
affinity: { nodeAffinity: {{ toJson . }} }
{{- end }}
{{- end }}

{{/* The nodes' affinity: `affinity`, plus the rule of `spread.hosts`. */}}
{{- define "resplock.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if ne .Values.spread.hosts "none" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" (include "resplock.name" .))) -}}
{{- $rule := eq .Values.spread.hosts "required" | ternary $term (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- $kind := print .Values.spread.hosts "DuringSchedulingIgnoredDuringExecution" -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $kind (append (get $anti $kind | default list) $rule)) -}}
{{- end -}}
{{- with $affinity }}{{ toYaml . }}{{ end -}}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "resplock.container" -}}
{{- $image := .Values.image }}{{ $tag := include "resplock.tag" . -}}
image: {{ $image.repository }}{{ if $image.digest }}@{{ $image.digest }}{{ else if ne $tag "latest" }}:{{ $tag }}{{ end }}
{{- with $image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The URL of the Service. While TLS is being enabled, the nodes may not have their TLS port yet. */}}
{{- define "resplock.urls" -}}
{{- $host := printf "%s.%s.svc" (include "resplock.name" .) .Release.Namespace }}{{ $urls := list -}}
{{- if .Values.tls.enabled }}{{ $urls = append $urls (printf "rediss://%s:7380" $host) }}{{ end -}}
{{- if include "resplock.hasPlaintext" . }}{{ $urls = append $urls (printf "redis://%s:7379" $host) }}{{ end -}}
{{- join "," $urls -}}
{{- end }}

{{/* The URLs of all nodes. Unlike the Service, they also reach nodes that are not ready. */}}
{{- define "resplock.nodeUrls" -}}
{{- $name := include "resplock.name" . }}{{ $urls := list -}}
{{- $domain := .Values.nodesDomain | default (printf "%s-nodes.%s.svc" $name .Release.Namespace) -}}
{{- range until (int .Values.replicas) -}}
{{- $urls = append $urls (printf ($.Values.tls.enabled | ternary "rediss://%s-%d.%s:7380" "redis://%s-%d.%s:7379") $name . $domain) -}}
{{- end -}}
{{- join "," $urls -}}
{{- end }}

{{/* The container fields with which a job logs in. `volumeMounts` comes last, so that the caller can add to it. */}}
{{- define "resplock.jobContainer" -}}
{{ include "resplock.container" . }}
env:
  - { name: RESPLOCK_URL, value: {{ include "resplock.urls" . | quote }} }
  - { name: RESPLOCK_USER, value: {{ .Values.auth.user | quote }} }
  - name: RESPLOCK_PASSWORD
    valueFrom: {{ include "resplock.password" . }}
  {{- if .Values.tls.enabled }}
  - { name: RESPLOCK_TLS_CA_CERT_FILE, value: /tls/ca.crt }
  {{- if .Values.tls.clientSecret }}
  - { name: RESPLOCK_CERT, value: /tls/tls.crt }
  - { name: RESPLOCK_KEY, value: /tls/tls.key }
  {{- end }}
  {{- end }}
volumeMounts:
  - { name: tmp, mountPath: /tmp }
  {{- if .Values.tls.enabled }}
  - { name: tls, mountPath: /tls, readOnly: true }
  {{- end }}
{{- end }}

{{/* The volumes of a job or the console. They never get the nodes' private key, which would open the peer port. */}}
{{- define "resplock.clientVolumes" -}}
- { name: tmp, emptyDir: {} }
{{- if .Values.tls.enabled }}
- name: tls
  {{- if .Values.tls.clientSecret }}
  secret: { secretName: {{ .Values.tls.clientSecret | quote }}, defaultMode: 0440 }
  {{- else }}
  secret: { secretName: {{ include "resplock.tlsSecret" . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
  {{- end }}
{{- end }}
{{- end }}

{{/* The resources of a job that only sends commands. */}}
{{- define "resplock.smallResources" -}}
{ requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 256Mi } }
{{- end }}

{{/* The resources of a job that loads all data, and so needs as much memory as a node. */}}
{{- define "resplock.dataResources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- $_ := set $resources "requests" (merge (dict "cpu" "50m") ($resources.requests | default dict)) -}}
{{- toJson $resources -}}
{{- end }}

{{/* The spec of a node's claim. A StatefulSet rejects any change to it. */}}
{{- define "resplock.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources: { requests: { storage: {{ toJson .Values.storage.size }} } }
{{- end }}
