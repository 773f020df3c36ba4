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

{{/* The environment of a client of .nodes that has the secret of .identity in /certs. */}}
{{- define "holdfast.clientEnv" -}}
{{- $addrs := list }}
{{- range until (int .nodes.replicas) }}
{{- $addrs = append $addrs (printf "holdfast-%d.holdfast:7400" (add $.nodes.firstOrdinal .)) }}
{{- end -}}
- name: HOLDFAST_ADDRS
  value: {{ join "," $addrs }}
- {name: HOLDFAST_TLS_CA, value: /certs/ca.pem}
- {name: HOLDFAST_TLS_CERT, value: /certs/{{ .identity }}.pem}
- {name: HOLDFAST_TLS_KEY, value: /certs/{{ .identity }}-key.pem}
{{- end }}
