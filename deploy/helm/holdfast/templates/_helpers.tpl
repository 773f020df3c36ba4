{{/* The settings of every pod. */}}
{{- define "holdfast.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The settings of every container. */}}
{{- define "holdfast.container" -}}
image: {{ .Values.image }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The environment of a client of .nodes that has the secret of .identity in /certs, or else a token there. */}}
{{- define "holdfast.clientEnv" -}}
{{- $addrs := list }}
{{- range until (int .nodes.replicas) }}
{{- $addrs = append $addrs (printf "holdfast-%d.holdfast:7400" (add $.nodes.firstOrdinal .)) }}
{{- end -}}
- name: HOLDFAST_ADDRS
  value: {{ join "," $addrs }}
- {name: HOLDFAST_TLS_CA, value: /certs/ca.pem}
{{- if .identity }}
- {name: HOLDFAST_TLS_CERT, value: /certs/{{ .identity }}.pem}
- {name: HOLDFAST_TLS_KEY, value: /certs/{{ .identity }}-key.pem}
{{- else }}
- {name: HOLDFAST_TOKEN_FILE, value: /certs/token}
{{- end }}
{{- end }}

{{/*
The Deployment .name of an archiver or a relay, which runs .command with the URL of its database in
.variable. Without an .identity, the secret .name has its token.
*/}}
{{- define "holdfast.databaseClient" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .name }}
spec:
  replicas: {{ .settings.replicas }}
  selector:
    matchLabels: {{ toJson .labels }}
  template:
    metadata:
      # With the nodes' label, these pods would join their Service and disruption budget.
      labels: {{ toJson .labels }}
    spec:
      {{- include "holdfast.pod" .root | nindent 6 }}
      containers:
        - name: {{ .container }}
          {{- include "holdfast.container" .root | nindent 10 }}
          args:
            {{- range concat .command .settings.args }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "holdfast.clientEnv" (dict "nodes" .root.Values.nodes "identity" .identity) | nindent 12 }}
            - {name: HOLDFAST_LOG_FORMAT, value: json}
            - name: {{ .variable }}
              valueFrom:
                secretKeyRef: {name: {{ quote .settings.databaseSecret }}, key: url}
          resources: {{ toJson .settings.resources }}
          volumeMounts:
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: database, mountPath: /database, readOnly: true}
      volumes:
        - name: certs
          secret: {secretName: {{ if .identity }}holdfast-{{ .identity }}{{ else }}{{ .name }}{{ end }}, defaultMode: 0440}
        - name: database
          secret: {secretName: {{ quote .settings.databaseSecret }}, defaultMode: 0440}
{{- end }}
