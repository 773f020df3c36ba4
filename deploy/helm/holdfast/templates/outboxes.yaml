{{- range $name, $own := .Values.outboxes }}
{{- $settings := mergeOverwrite (deepCopy $.Values.relay) $own }}
---
{{ include "holdfast.databaseClient" (dict "root" $ "settings" $settings
  "name" (print "holdfast-outbox-" $name) "labels" (dict "app" "holdfast-outbox" "outbox" $name) "container" "relay"
  "command" (list "outbox" "run" (print "--name=" $name) (print "--step-grace=" $settings.stepGrace)) "variable" "HOLDFAST_OUTBOX_URL") }}
{{- end }}
