package valuecheck

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestIdentity(t *testing.T) {
	type person struct {
		Name   string
		number int
		Alias  *string
		Next   *person
		Month  time.Month
		Share  float64
		UUID   [2]byte
		Cache  map[string]int
	}
	type client struct {
		sync.Mutex
		Requests int
	}
	counter := new(struct{ requests atomic.Int64 })
	counter.requests.Add(1)
	cycle := &person{Name: "ann"}
	cycle.Next = cycle
	for name, test := range map[string]struct {
		value any
		want  string
	}{
		"struct":          {person{Name: "ann", number: 2}, `.Name=3:ann.number=10`},
		"pointer":         {&person{number: 2, Alias: new("a")}, `.Alias=1:a`},
		"embedded":        {&struct{ person }{person{Name: "ann"}}, `.person.Name=3:ann`},
		"numbers":         {person{Month: time.March, Share: 1, UUID: [2]byte{1, 2}}, ".Month=11.Share=4503599627370496p-52.UUID=[1 10]"},
		"cycle":           {cycle, `.Name=3:ann.Next.Name=3:ann`},
		"map":             {person{Cache: map[string]int{"a": 1}}, ""},
		"atomic":          {counter, ""},
		"inner_lock":      {&struct{ c client }{client{Requests: 1}}, ""},
		"lock":            {&client{Requests: 1}, ""},
		"string_pointer":  {new("ann"), "=3:ann"},
		"only_unexported": {&person{number: 2}, ".number=10"},
		"document":        {person{Name: "a" + strings.Repeat("-", 5000) + "z"}, ".Name=5002:a" + strings.Repeat("-", 1022) + "z"},
		"string":          {"ann", ""},
		"nil":             {nil, ""},
		"nil_pointer":     {(*person)(nil), ""},
	} {
		if got := string(Identity(test.value)); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}
