{{- /*
Rejects an upgrade that does not fit the running cluster. Renders nothing.

`lookup` finds nothing under `helm template`, and a rollback renders no templates. There, the nodes protect the quorum
themselves (--stop-wait), and a rollout stalls at the first pod that cannot join. Only ready pods count here, so that an
upgrade can always repair pods that are not.
*/ -}}
{{- if and .Release.IsUpgrade (include "resplock.checksUpgrades" .) }}
{{- $name := include "resplock.name" . }}
{{- $override := "To upgrade anyway, pass --set safeguards.checkUpgrades=false" }}
{{- $peerTls := include "resplock.peerTls" . }}
{{- $domain := .Values.nodesDomain | default (print $name "-nodes.$(POD_NAMESPACE).svc") }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $admitsOnlySecret := and (include "resplock.clusterSecret" .) (not (get (.Values.settings | default dict) "allow-plaintext-peers")) }}

{{- /* The template, because the pods may be stopped. The charts up to 0.12.0 always set this variable. */}}
{{- range dig "spec" "template" "spec" "containers" list $nodes }}
{{- if and (has (dict "name" "RESPLOCK_INITIAL_TOKEN" "value" "clock") (.env | default list)) (not $.Values.initialToken) }}
{{- fail (printf "the cluster has 16-digit fencing tokens, and a reinstall with these values would lower them. Add `initialToken: clock` to your values, and keep it there. %s" $override) }}
{{- end }}
{{- end }}

{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $labels := $pod.metadata.labels | default dict }}
{{- $isOurs := and (eq (get $labels "app.kubernetes.io/name") "resplock") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- if and $isOurs (eq (get $labels "app.kubernetes.io/component") "server") }}
{{- if ne $labels.app $name }}
{{- fail (printf "the nodes would be renamed from %s to %s, which replaces the cluster with an empty one. Set fullnameOverride to %s. %s" $labels.app $name $labels.app $override) }}
{{- end }}
{{- $isReady := false }}
{{- range $pod.status.conditions }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}{{ end }}
{{- range $container := $pod.spec.containers }}
{{- if and $isReady (eq $container.name "resplock") }}
{{- $env := dict }}
{{- range $container.env }}{{ $_ := set $env .name (.value | default "") }}{{ end }}

{{- $expand := list $env.NODES_DOMAIN $domain | join " " | replace "$(POD_NAMESPACE)" $.Release.Namespace | splitList " " }}
{{- if ne (first $expand) (last $expand) }}
{{- fail (printf "nodesDomain cannot be changed, because a node's address is permanent. Set it to %s. %s" (first $expand) $override) }}
{{- end }}

{{- /* Variables from extraEnvFrom are not visible here, so the mode of such a pod is unknown. */}}
{{- $running := $env.RESPLOCK_TLS_CLUSTER | default (empty $container.envFrom | ternary "no" "") }}
{{- if and (eq $running "no") (eq $peerTls "yes") }}
{{- fail (printf "%s runs without TLS, so it could not connect to a node that requires TLS. Upgrade twice: first with tls.enabled=true, tls.allowPlaintext=true and tls.peers=optional; then, once all pods and clients use TLS, without the last two. See docs/kubernetes.md#tls. %s" $pod.metadata.name $override) }}
{{- else if and (eq $running "yes") (eq $peerTls "no") (not $.Values.extraEnvFrom) }}
{{- fail (printf "%s requires TLS, so it could not connect to a node without TLS. Upgrade twice: first with tls.enabled=true, tls.allowPlaintext=true and tls.peers=optional; then, once no client uses TLS, with tls.enabled=false. See docs/kubernetes.md#tls. %s" $pod.metadata.name $override) }}
{{- end }}

{{- $hasSecret := or (hasKey $env "RESPLOCK_CLUSTER_SECRET_FILE") (hasKey $env "RESPLOCK_CLUSTER_SECRET") }}
{{- if and (eq $running "no") (not $hasSecret) $admitsOnlySecret (gt (int $.Values.replicas) 1) }}
{{- if eq (dig "spec" "replicas" 0 $nodes | int) 1 }}
{{- fail (printf "%s runs without a cluster secret, so new nodes could not join it. Upgrade twice: first with replicas=1, and then with more. %s" $pod.metadata.name $override) }}
{{- end }}
{{- fail (printf "%s runs without a cluster secret, so it could not connect to a node that has one. Stop all pods first, or move to certificates; see docs/upgrading.md#clusters-with-a-password. %s" $pod.metadata.name $override) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
