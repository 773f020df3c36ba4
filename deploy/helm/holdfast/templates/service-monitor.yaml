{{- with .Values.serviceMonitor }}
{{- if .enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast
  labels: {{ toJson .labels }}
spec:
  # The alert rules expect the job "holdfast".
  jobLabel: app
  selector:
    matchLabels: {app: holdfast}
  endpoints:
    - port: http
      scheme: https
      interval: {{ quote .interval }}
      tlsConfig:
        # Prometheus connects to the pods' IP addresses, which no certificate has.
        serverName: {{ quote .serverName }}
        ca:
          secret: {name: holdfast-{{ .identity }}, key: ca.pem}
        cert:
          secret: {name: holdfast-{{ .identity }}, key: {{ .identity }}.pem}
        keySecret: {name: holdfast-{{ .identity }}, key: {{ .identity }}-key.pem}
{{- end }}
{{- end }}
