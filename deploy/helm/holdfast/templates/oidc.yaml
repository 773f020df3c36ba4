{{- if .Values.oidc.issuers -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-oidc
data:
  oidc.yaml: {{ toYaml .Values.oidc | toJson }}
{{- end }}
