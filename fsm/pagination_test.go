package fsm

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func (r *rig) list(filter registry.ProcessListFilter, request registry.PageRequest) (page registry.Page[registry.ProcessRecord]) {
	r.Helper()
	r.m.Read(func(v View) {
		var err error
		page, err = v.ListProcesses(filter, request)
		wantCode(r, "error", err, 0)
	})
	return page
}

var anyState = registry.ProcessListFilter{Status: registry.StatusAny}

// TestPagesEnd is A15: by rows, by bytes or by rows examined.
func TestPagesEnd(t *testing.T) {
	heavy := func(bytes int) func(int, *process) {
		metadata := registry.JSON(`"` + strings.Repeat("x", bytes-2) + `"`)
		return func(_ int, p *process) { p.texts = []registry.JSON{metadata} }
	}
	failed := func(i int, p *process) {
		if i < 19_999 {
			p.terminal = &event{ProcessEvent: registry.ProcessEvent{Semantics: registry.EventSemantics{Terminal: &registry.EventTerminal{State: registry.StateFailed}}}}
		}
	}
	for _, c := range []struct {
		name   string
		rows   int
		change func(int, *process)
		filter registry.ProcessListFilter
		size   int
		want   string
	}{
		{"at 500 rows by default", 501, nil, anyState, 0, "[500 1]"},
		{"at the size asked for", 7, nil, anyState, 3, "[3 3 1]"},
		{"without a token when the last row fits exactly", 6, nil, anyState, 3, "[3 3]"},
		{"at 1 MiB", 9, heavy(250 << 10), anyState, 0, "[4 4 1]"},
		{"after one row that is larger than a page", 3, heavy(2 << 20), anyState, 0, "[1 1 1]"},
		{"after 10,000 rows examined, though none matched", 20_001, nil, registry.ProcessListFilter{Status: registry.StatusFailed}, 0, "[0 0 0]"},
		{"at once where nothing runs, however much has ended", 20_000, failed, registry.ProcessListFilter{}, 0, "[1]"},
		{"at once where there is nothing", 0, nil, anyState, 0, "[0]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.fill(c.rows, c.change)
			var sizes []int
			last, request := "", registry.PageRequest{Size: c.size}
			for len(sizes) < 10 {
				page := r.list(c.filter, request)
				sizes = append(sizes, len(page.Items))
				for _, record := range page.Items {
					if record.ID <= last {
						t.Fatalf("%s behind %s", record.ID, last)
					}
					last = record.ID
				}
				if request.Token = page.NextToken; request.Token == "" {
					break
				}
			}
			want(t, "rows of the pages", fmt.Sprint(sizes), c.want)
		})
	}
}

// TestASpoiltTokenIsRefused: tokens come back from callers, whole or not.
func TestASpoiltTokenIsRefused(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	for _, list := range []byte{listEvents, listProcessGrants} {
		for _, token := range []string{"", "\x01", "\x02" + string(list), "\x01" + string(list), "\x01" + string(list) + "12345678\x00\x05abc"} {
			request := registry.PageRequest{Token: base64.RawURLEncoding.EncodeToString([]byte(token)) + "!"[:1-min(len(token), 1)]}
			r.m.Read(func(v View) {
				_, err := v.EventsAfter("p", 0, request)
				if list == listProcessGrants {
					_, err = v.HandleGrantsForProcess("p", request)
				}
				wantCode(t, fmt.Sprintf("list %d with the token %q", list, token), err, registry.CodeInvalidArgument)
			})
		}
	}
}
