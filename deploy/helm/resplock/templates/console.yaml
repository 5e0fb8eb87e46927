{{- if .Values.console.enabled -}}
{{- $name := print (include "resplock.name" .) "-console" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "console") | nindent 4 }}
spec:
  ipFamilyPolicy: {{ .Values.service.ipFamilyPolicy }}
  selector: { app: {{ $name }} }
  ports:
    - { name: http, port: 7400, appProtocol: http }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "resplock.namespace" $ }}
  labels: {{- include "resplock.labels" (list . "console") | nindent 4 }}
spec:
  replicas: 1 # sessions are kept in memory
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata:
      {{- include "resplock.podMetadata" (list . "console") | nindent 6 }}
    spec:
      {{- include "resplock.clientPod" . | nindent 6 }}
      containers:
        - name: console
          {{- include "resplock.container" . | nindent 10 }}
          args:
            - console
            - --host=*
            - --require-login
            - --url={{ include "resplock.nodeUrls" . }}
            {{- if .Values.tls.enabled }}
            - --cacert=/tls/ca.crt
            {{- if .Values.tls.clientSecret }}
            - --cert=/tls/tls.crt
            - --key=/tls/tls.key
            {{- end }}
            {{- end }}
          ports:
            - { name: http, containerPort: 7400 }
          readinessProbe:
            tcpSocket: { port: http }
            periodSeconds: 5
          resources: {{ .Values.console.resources | default dict | toJson }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.tls.enabled }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
      volumes: {{- include "resplock.clientVolumes" . | nindent 8 }}
{{- end }}
