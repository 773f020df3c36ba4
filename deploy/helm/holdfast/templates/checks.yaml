{{- /* A backup that outlives what its jobs need shows the loss only when it is restored. */}}
{{- $graces := list }}
{{- if or .Values.valueStore.url .Values.valueStore.claim }}
{{- $graces = append $graces (dict "of" "their large values" "setting" "valueStore.grace" "period" .Values.valueStore.grace) }}
{{- end }}
{{- range $name, $own := .Values.outboxes }}
{{- $setting := ternary (printf "outboxes.%s.stepGrace" $name) "relay.stepGrace" (hasKey $own "stepGrace") }}
{{- $graces = append $graces (dict "of" "the results of SQL steps" "setting" $setting "period" (default $.Values.relay.stepGrace $own.stepGrace)) }}
{{- end }}
{{- $hoursApart := dict `^(\d+ \* \* \* \*|@hourly)$` 1 `^(\d+ \d+ \* \* \*|@daily)$` 24 `^(\d+ \d+ \* \* \w+|@weekly)$` 168 }}
{{- range $grace := $graces }}
{{- $graceSeconds := toDate "2006 MST" "1970 UTC" | mustDateModify $grace.period | unixEpoch | int64 }}
{{- range $schedule, $hours := $hoursApart }}
{{- $kept := mul $hours $.Values.backup.keep }}
{{- if and (regexMatch $schedule $.Values.backup.schedule) (le $graceSeconds (mul $kept 3600)) }}
{{- fail (printf "backups would outlive %s: raise %s above %dh, or lower backup.keep" $grace.of $grace.setting $kept) }}
{{- end }}
{{- end }}
{{- end }}
