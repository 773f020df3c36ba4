package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestPolicyFlags_ChangeOneField(t *testing.T) {
	const policy = `{"priority":1,"max_failures":5,"backoff":{"first_ms":1000,"factor_percent":300,"longest_ms":60000},` +
		`"attempt_ms":7000,"total_ms":90000,"labels":{"customer":"a","team":"b"}}`
	for flags, change := range map[string][2]string{
		"--priority 9":                   {`"priority":1`, `"priority":9`},
		"--max-failures 0":               {`"max_failures":5,`, ``},
		"--backoff-first 2s":             {`"first_ms":1000`, `"first_ms":2000`},
		"--backoff-factor-percent 150":   {`300`, `150`},
		"--backoff-longest 2m":           {`60000`, `120000`},
		"--attempt-timeout 8s":           {`7000`, `8000`},
		"--total-timeout 1h":             {`90000`, `3600000`},
		"--label team=c --label shard=2": {`"team":"b"`, `"shard":"2","team":"c"`},
		"--remove-label customer":        {`"customer":"a",`, ``},
	} {
		t.Run(flags, func(t *testing.T) {
			d, want := newDesk(t), strings.Replace(policy, change[0], change[1], 1)
			d.must("process", "register", "--id", "p", "--disposition", "rerunnable", "--input", `{"type":"external"}`, "--policy", policy)
			d.must("schedule", "set", "s", "--cron", "@daily", "--kind", "k", "--policy", policy)
			if got := d.run(strings.Fields("process update p " + flags)...); got.code != 0 || got.stderr != "" {
				t.Errorf("the update: %+v", got)
			}
			schedule := decode[registry.ScheduleRecord](t, d.must(strings.Fields("schedule set s --output json "+flags)...))
			for _, got := range []registry.ProcessPolicy{d.shown("process", "get", "p").Policy, schedule.Spec.Jobs[0].Registration.Policy} {
				if ui.JSON(got) != want {
					t.Errorf("the policy is\n%s, want\n%s", ui.JSON(got), want)
				}
			}
		})
	}
}

func TestPolicyFlags_ReplacementRemovesNothingUnasked(t *testing.T) {
	d := newDesk(t)
	for _, step := range [][2]string{
		{`process register --id p --disposition rerunnable --input {"type":"external"} --policy {"max_failures":5,"backoff":{"first_ms":1000},"labels":{"customer":"a"}}`, `policy`},
		{`process update p --policy {"priority":9}`, `would remove max_failures=5, backoff.first_ms=1000, label customer=a\. .* add --max-failures 0 --backoff-first 0 --remove-label customer`},
		{`process get p --output json`, `"policy":\{"max_failures":5,"backoff":\{"first_ms":1000\},"labels":\{"customer":"a"\}\}`},
		{`process update p --policy {"priority":9} --max-failures 0 --backoff-first 0 --remove-label customer`, `policy \{"priority":9\}`},
		{`process update p --priority 300`, `"300" is out of range`},
		{`process update none --priority 1`, "unknown process `none`"},
		{`schedule set s --cron @daily --kind k --policy {"priority":9}`, `would remove max_failures=25, backoff.first_ms=`},
		{`schedule show s`, `does not exist`},
		{`schedule set s --cron @daily --kind k --priority 9 --output json`, `"priority":9`},
		{`schedule set s --policy {"max_failures":3}`, `would remove priority=9, `},
		{`schedule show s --output json`, `"priority":9`},
	} {
		d.shows(t, step[0], step[1])
	}
}
