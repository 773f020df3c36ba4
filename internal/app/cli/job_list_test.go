package cli

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

func TestJobList_Export(t *testing.T) {
	d := newDesk(t)
	ids := []string{"+1", "-2", "=HYPERLINK(\"x\",\"y\")", "@a", "a;=1+1", "plain-1", "é"}
	for _, id := range ids {
		d.must("job", "submit", "mail", `{"n":12345678901234567890}`, "--id="+id, "--label", "team=a b")
	}
	d.nowMs += 1500
	d.must("job", "cancel", "plain-1", "--reason", " =1\nsecond line")

	lines := strings.Split(strings.TrimSuffix(d.must("job", "list", "--status", "any", "--output", "jsonl"), "\n"), "\n")
	if array := d.must("job", "list", "--status", "any", "--output", "json"); len(lines) != len(ids) || array != "["+strings.Join(lines, ",")+"]\n" {
		t.Errorf("the lines are not the items of the array:\n%s\n%s", lines, array)
	}
	rows, err := csv.NewReader(strings.NewReader(d.must("process", "list", "--status", "any", "--output", "CSV"))).ReadAll()
	if err != nil || len(rows) != 1+len(ids) || strings.Join(rows[0], ",") != "id,kind,state,registered_at,ended_at,attempts,failures,error_code,error_message,parent,labels" {
		t.Fatalf("%q, %v", rows, err)
	}
	for i, want := range []string{"'+1", "'-2", "'=HYPERLINK(\"x\",\"y\")", "'@a", "a;'=1+1", "plain-1", "é"} {
		if rows[1+i][0] != want {
			t.Errorf("the ID %s is the cell %s", ids[i], rows[1+i][0])
		}
	}
	want := []string{"plain-1", "mail", "cancelled", "1970-01-01T00:16:40.000Z", "1970-01-01T00:16:41.500Z", "0", "0", "", "' =1 second line", "", `{"team":"a b"}`}
	if !slices.Equal(rows[6], want) {
		t.Errorf("the row is %q, want %q", rows[6], want)
	}
	if got := d.must("job", "list", "--limit", "2", "--output", "jsonl"); strings.Count(got, "\n") != 2 {
		t.Errorf("with a limit of 2: %s", got)
	}
	if got := d.must("job", "list", "--kind", "none", "--output", "jsonl"); got != "" {
		t.Errorf("an empty list: %s", got)
	}
	if got := d.run("job", "get", "plain-1", "--output", "csv"); got.code != cmdline.ExitUsage {
		t.Errorf("another command accepts csv: %+v", got)
	}
}

func TestJobList_Period(t *testing.T) {
	d := newDesk(t)
	for day := range 3 {
		d.nowMs = uint64(time.Date(2020, 11, day+1, 0, 0, 0, 0, time.UTC).UnixMilli())
		d.must("job", "submit", "mail", "--id", fmt.Sprint(day+1))
	}
	d.must("job", "cancel", "1")
	for flags, want := range map[string]string{
		"--since 2020-11-02":                        "23",
		"--until 2020-11-02":                        "1",
		"--until 2020-11-02 --status running":       "",
		"--since 2020-11-02 --until 2020-11-03":     "2",
		"--since 2020-11-02T01:00:00+01:00":         "23",
		"--since 2020-11-02T00:00:01Z":              "3",
		"--since 2020-11-03 --time ended":           "1",
		"--until 1h":                                "123",
		"--since 1h":                                "",
		"--until 1960-01-01":                        "",
		"--since yesterday":                         "is not a time",
		"--since=":                                  "is not a time",
		"--since=-1h":                               "is not a time",
		"--since 1h --until 2h":                     "the period is empty",
		"--since 1h --time ended --ended-within 2h": "use one",
		"--time ended":                              "needs --since",
		"--since 1h --time started":                 "neither registered nor ended",
	} {
		got := d.run(append([]string{"job", "list", "--output", "csv"}, strings.Fields(flags)...)...)
		var ids string
		for _, line := range strings.Fields(got.stdout)[min(1, len(got.stdout)):] {
			ids += line[:1]
		}
		if rejected := len(want) > 3; rejected && (got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, want)) || !rejected && (got.code != cmdline.ExitOK || ids != want) {
			t.Errorf("%s: want %q, got %+v", flags, want, got)
		}
	}
}
