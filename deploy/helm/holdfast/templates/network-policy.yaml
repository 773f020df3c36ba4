{{- if .Values.networkPolicy.enabled }}
{{- if and .Values.serviceMonitor.enabled (not .Values.networkPolicy.monitors) }}
{{- fail "the NetworkPolicy must admit Prometheus: select its pods in networkPolicy.monitors" }}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast
spec:
  podSelector:
    matchLabels: {app: holdfast}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {app: holdfast}}
        - podSelector: {matchLabels: {app: holdfast-backup}}
        - podSelector: {matchLabels: {app: holdfast-archiver}}
        - podSelector: {matchLabels: {app: holdfast-outbox}}
      ports: [{port: 7400}]
    {{- /* A rule with an empty list would admit all sources, so it is left out. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{port: 7400}, {port: 8400}]
    {{- end }}
    {{- with .Values.networkPolicy.monitors }}
    - from: {{ toJson . }}
      ports: [{port: 8400}]
    {{- end }}
{{- end }}
