package prereqtest_test

import (
	"runtime"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// recorder notes how a test ends.
type recorder struct {
	testing.TB
	outcome chan string
}

func (r recorder) Skip(...any)           { r.end("skipped") }
func (r recorder) Fatalf(string, ...any) { r.end("failed") }

func (r recorder) end(outcome string) {
	r.outcome <- outcome
	runtime.Goexit()
}

func TestBinary(t *testing.T) {
	for name, test := range map[string]struct {
		strict string
		names  []string
		want   string
	}{
		"missing":         {"", []string{"no-such-binary"}, "skipped"},
		"missing, strict": {"1", []string{"no-such-binary"}, "failed"},
		"second name":     {"1", []string{"no-such-binary", "go"}, "passed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("HOLDFAST_TEST_STRICT", test.strict)
			r := recorder{t, make(chan string)}
			go func() {
				prereqtest.Binary(r, test.names...)
				r.end("passed")
			}()
			if got := <-r.outcome; got != test.want {
				t.Errorf("the test %s, want %s", got, test.want)
			}
		})
	}
}
