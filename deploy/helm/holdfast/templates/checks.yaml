{{- /* A backup that outlives its large values shows the loss only when it is restored. */}}
{{- if or .Values.valueStore.url .Values.valueStore.claim }}
{{- $hoursApart := dict `^(\d+ \* \* \* \*|@hourly)$` 1 `^(\d+ \d+ \* \* \*|@daily)$` 24 `^(\d+ \d+ \* \* \w+|@weekly)$` 168 }}
{{- $graceSeconds := toDate "2006 MST" "1970 UTC" | mustDateModify .Values.valueStore.grace | unixEpoch | int64 }}
{{- range $schedule, $hours := $hoursApart }}
{{- $kept := mul $hours $.Values.backup.keep }}
{{- if and (regexMatch $schedule $.Values.backup.schedule) (le $graceSeconds (mul $kept 3600)) }}
{{- fail (printf "backups would outlive their large values: raise valueStore.grace above %dh, or lower backup.keep" $kept) }}
{{- end }}
{{- end }}
{{- end }}
