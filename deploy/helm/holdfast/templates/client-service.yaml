{{- if .Values.clientService.enabled -}}
apiVersion: v1
kind: Service
metadata:
  name: holdfast-client
  # With the label of the headless Service, Prometheus would scrape each node twice.
  labels: {app: holdfast-client}
spec:
  selector: {app: holdfast}
  ports:
    - {name: grpc, port: 7400}
    - {name: http, port: 8400}
{{- end }}
