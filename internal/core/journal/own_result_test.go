package journal

import "testing"

// A worker adds its own entries without parsing them, and a later pass of the attempt replays them.
func TestAResultIsFoundByTheAttemptThatWroteIt(t *testing.T) {
	for _, path := range []Path{"charge", Path("").Child("a/b"), "order/charge"} {
		j, e := New(), &Entry{Kind: KindResult, Path: path, Value: []byte("1")}
		if _, err := e.Request(); err != nil {
			t.Fatal(err)
		}
		j.Add(e)
		if got := j.Outcome(path); got != e {
			t.Errorf("the outcome of %q is %+v", path, got)
		}
	}
}
