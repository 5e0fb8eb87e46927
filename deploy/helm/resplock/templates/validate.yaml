{{- /* Rejects values that do not fit together, which values.schema.json cannot express. Renders nothing. */ -}}
{{- $name := include "resplock.name" . }}
{{- /* The name of a CronJob, NAME-backup, is limited to 52 characters. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) }}
{{- fail (printf "the name %q must start with a letter, and have at most 45 letters, digits and hyphens; set fullnameOverride" $name) }}
{{- end }}

{{- if regexMatch "^0\\.11\\." (include "resplock.tag" .) }}
{{- fail "this chart needs an image of 0.12.0 or later, because a new cluster of 0.11.0 would repeat earlier fencing tokens; change image.tag" }}
{{- end }}

{{- $checksSizes := dig "checkSizes" true (.Values.safeguards | default dict) }}
{{- $override := "To use these sizes anyway, set safeguards.checkSizes=false" }}
{{- if and (lt (include "resplock.mebibytes" (list "storage.size" .Values.storage.size) | int) 1024) $checksSizes }}
{{- fail (printf "storage.size is %v, but a node needs at least 1Gi. %s" .Values.storage.size $override) }}
{{- end }}
{{- $resources := .Values.resources | default dict }}
{{- $limit := get ($resources.limits | default dict) "memory" }}
{{- $request := get ($resources.requests | default dict) "memory" }}
{{- $limitMi := 0 }}
{{- if $limit }}
{{- $limitMi = include "resplock.mebibytes" (list "resources.limits.memory" $limit) | int }}
{{- if and $checksSizes (lt $limitMi 384) }}
{{- fail (printf "resources.limits.memory is %v, but a node needs at least 384Mi. %s" $limit $override) }}
{{- end }}
{{- if and $request (gt (include "resplock.mebibytes" (list "resources.requests.memory" $request) | int) $limitMi) }}
{{- fail (printf "resources.requests.memory is %v, which exceeds resources.limits.memory (%v); set both" $request $limit) }}
{{- end }}
{{- end }}
{{- $cpuLimit := get ($resources.limits | default dict) "cpu" }}
{{- $cpuRequest := get ($resources.requests | default dict) "cpu" }}
{{- if and $cpuLimit $cpuRequest }}
{{- $requested := include "resplock.millicores" (list "resources.requests.cpu" $cpuRequest) | int }}
{{- if gt $requested (include "resplock.millicores" (list "resources.limits.cpu" $cpuLimit) | int) }}
{{- fail (printf "resources.requests.cpu is %v, which exceeds resources.limits.cpu (%v); set both" $cpuRequest $cpuLimit) }}
{{- end }}
{{- end }}
{{- if not (has (toString .Values.maxmemory) (list "" "<nil>")) }}
{{- $dataMi := include "resplock.mebibytes" (list "maxmemory" .Values.maxmemory) | int }}
{{- if lt $dataMi 1 }}
{{- fail (printf "maxmemory is %v; expected at least 1Mi, or \"\" for the default" .Values.maxmemory) }}
{{- end }}
{{- $memoryMi := add (mul 5 $dataMi) 256 }}
{{- if and $checksSizes $limit (gt $memoryMi $limitMi) }}
{{- fail (printf "maxmemory %v needs a resources.limits.memory of at least %dMi, but that is %v. %s" .Values.maxmemory $memoryMi $limit $override) }}
{{- end }}
{{- if and $checksSizes (gt (mul 12 $dataMi) (include "resplock.diskMebibytes" . | int)) }}
{{- fail (printf "maxmemory %v needs a storage.size of at least %dMi, but that is %v. %s" .Values.maxmemory (div (add (mul 1200 $dataMi) 94) 95) .Values.storage.size $override) }}
{{- end }}
{{- else if not $limit }}
{{- fail "set resources.limits.memory or maxmemory; otherwise a node's memory use would depend on the size of its machine" }}
{{- end }}

{{- with .Values.auth }}
{{- if and .password .existingSecret }}
{{- fail "auth.password and auth.existingSecret are both set; specify only one of them" }}
{{- end }}
{{- if and .password .usersKey }}
{{- fail "auth.usersKey names a key of your own Secret, so it cannot be used with auth.password" }}
{{- end }}
{{- end }}

{{- with .Values.tls }}
{{- if and (not .enabled) (or .existingSecret .issuerRef .clientSecret (ne .clientCertificates "none")) }}
{{- fail "TLS values are set, but tls.enabled is false" }}
{{- end }}
{{- if and .issuerRef (not .issuerRef.name) }}
{{- fail "tls.issuerRef needs a name" }}
{{- end }}
{{- if and .issuerRef .existingSecret }}
{{- fail "tls.issuerRef and tls.existingSecret are both set; specify only one of them" }}
{{- end }}
{{- if and (eq .clientCertificates "required") (not .clientSecret) }}
{{- fail "tls.clientCertificates is required, so set tls.clientSecret to a Secret with a client certificate for the chart's jobs" }}
{{- end }}
{{- end }}

{{- $secret := dig "existingSecret" "" (.Values.clusterSecret | default dict) }}
{{- if and $secret (has $secret (list (include "resplock.secret" .) .Values.tls.clientSecret)) }}
{{- fail (printf "clusterSecret.existingSecret must not be %s, because clients read that Secret, and the cluster secret gives full control; create a separate one" $secret) }}
{{- end }}
{{- /* The chart sees neither an empty password, which an open cluster has, nor the variables of extraEnvFrom. */}}
{{- $isUnprotected := regexMatch "^(false|no?|off|f|0)$" (get (.Values.settings | default dict) "protected-mode" | toString | lower) }}
{{- $mayStart := or .Values.extraEnvFrom (and $isUnprotected (not .Values.auth.password) (not .Values.auth.usersKey)) }}
{{- if and (gt (int .Values.replicas) 1) (include "resplock.usesClusterSecret" .) (not (or $secret $mayStart .Values.restore)) }}
{{- fail (printf "several replicas need a cluster secret, or tls.enabled=true with tls.peers=required. Run `kubectl create secret generic %s-cluster --from-literal=%s=$(openssl rand -hex 32)`, and set clusterSecret.existingSecret=%s-cluster. If the cluster runs 0.12.0, first read docs/upgrading.md#clusters-with-a-password" $name (include "resplock.clusterSecretKey" .) $name) }}
{{- end }}

{{- range $pattern, $_ := .Values.metrics.lockAgePatterns }}
{{- if or (gt (len $pattern) 128) (not (regexMatch "^[^,\\pZ\\pC]+$" $pattern)) }}
{{- fail (printf "metrics.lockAgePatterns has the invalid pattern %q: expected printable text of at most 128 bytes, with ? for a comma or a space" $pattern) }}
{{- end }}
{{- end }}

{{- $managed := list "alone" "announce-host" "announce-port" "announce-tls-port" "auto-join" "auto-remove" "cluster"
    "cluster-file" "cluster-secret" "cluster-secret-file" "data-dir" "disk-size" "host" "initial-token" "join"
    "lock-age-patterns" "maxmemory" "metrics-host" "metrics-port" "node-id" "peer-port" "port" "requirepass"
    "requirepass-file" "stop-wait" "tls-auth-clients" "tls-ca-cert-file" "tls-cert-file" "tls-cluster" "tls-key-file"
    "tls-port" "users-file" }}
{{- $known := .Files.Lines "files/settings.txt" }}
{{- range $key, $_ := .Values.settings }}
{{- if has $key $managed }}
{{- fail (printf "settings.%s is not allowed, because the chart derives it from other values; see values.yaml" $key) }}
{{- else if not (has $key $known) }}
{{- fail (printf "settings.%s is not a setting of `resplock serve`; see docs/settings.md. For a setting that only a newer image has, use extraEnv" $key) }}
{{- end }}
{{- end }}
{{- range .Values.extraEnv }}
{{- $key := trimPrefix "RESPLOCK_" .name | lower | replace "_" "-" }}
{{- $isSetting := and (hasPrefix "RESPLOCK_" .name) (or (has $key $managed) (hasKey ($.Values.settings | default dict) $key)) }}
{{- if or $isSetting (has .name (list "POD_NAMESPACE" "NODES_DOMAIN")) }}
{{- fail (printf "extraEnv cannot set %s, because the chart derives it from other values; see values.yaml" .name) }}
{{- end }}
{{- end }}
{{- range $value := list "podLabels" "commonLabels" }}
{{- range $key := list "app" "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{- if hasKey (get $.Values $value | default dict) $key }}
{{- fail (printf "%s.%s is not allowed, because the chart sets that label" $value $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.updateStrategy }}
{{- if and (eq (.type | default "") "OnDelete") .rollingUpdate }}
{{- fail "updateStrategy.rollingUpdate cannot be used with the type OnDelete" }}
{{- end }}
{{- end }}
