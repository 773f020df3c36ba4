package cli

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// overtakenDesk runs another command just before the first write of a setting.
type overtakenDesk struct {
	*desk
	other func()
}

func (d *overtakenDesk) overtake() {
	if other := d.other; other != nil {
		d.other = nil
		other()
	}
}

func (d *overtakenDesk) SetLimit(ctx context.Context, target registry.LimitTarget, limit registry.Limit) error {
	d.overtake()
	return d.desk.SetLimit(ctx, target, limit)
}

func (d *overtakenDesk) SetSchedule(ctx context.Context, spec registry.ScheduleSpec) (registry.ScheduleRecord, error) {
	d.overtake()
	return d.desk.SetSchedule(ctx, spec)
}

func (d *overtakenDesk) UpdateProcess(ctx context.Context, id string, change registry.ProcessUpdate) (registry.ProcessRecord, error) {
	d.overtake()
	return d.desk.UpdateProcess(ctx, id, change)
}

func TestSettings_ConcurrentChangesAreBothKept(t *testing.T) {
	const create = "schedule set s --cron @daily --kind k"
	for name, c := range map[string]struct {
		before, command, other, want string
	}{
		"concurrency":  {"limit set k --rate 1/s", "limit set k --concurrency 3", "limit set k --rate 7/s", `"running":3,"starts":7`},
		"rate":         {"limit set k --rate 1/s", "limit set k --rate 7/s", "limit set k --concurrency 3", `"running":3,"starts":7`},
		"prefix":       {"limit set k/ --each --rate 1/s", "limit set k/a/ --each --concurrency 3", "limit set k/ --each --rate 7/s", `"running":3,"starts":7`},
		"unit_rates":   {"limit set k --unit-rate a=1/s", "limit set k --unit-rate a=none,b=2/s", "limit set k --unit-rate c=3/s", `"rates":\[{"unit":"b".*"unit":"c"`},
		"schedule":     {create, "schedule set s --missed 3", "schedule set s --overlap skip", `"missed":3,"overlap":"skip"`},
		"new_schedule": {"limit list", create + " --missed 3", create + " --overlap skip", `"missed":3,"overlap":"skip"`},
		"policy":       {"job submit k --id j", "process update j --label a=1", "process update j --label b=2", `"labels":{"a":"1","b":"2"}`},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t)
			d.run(strings.Fields(c.before)...)
			second := newDesk(t) // a desk tracks the client of one command
			second.Registry = d.Registry
			d.server = &overtakenDesk{d, func() { second.run(strings.Fields(c.other)...) }}
			output := d.must(strings.Fields(c.command + " --output json")...)
			if !regexp.MustCompile(c.want).MatchString(strings.Join(strings.Fields(output), "")) {
				t.Errorf("got %s, want %s", output, c.want)
			}
		})
	}
}
