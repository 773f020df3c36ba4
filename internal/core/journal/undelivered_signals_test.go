package journal

import "testing"

func TestUnreadSignals_AStepWithoutATraceMayHaveGotThem(t *testing.T) {
	for name, test := range map[string]struct {
		trace       []string
		stepIsFirst bool
		unread      int
	}{
		"traced":                  {trace: []string{"c"}, unread: 1},
		"untraced":                {unread: 0},
		"untraced, before a wait": {stepIsFirst: true, unread: 1},
	} {
		t.Run(name, func(t *testing.T) {
			first := &Entry{Kind: KindReceived, Path: "m", Signal: "m", Ordinal: 1, place: keyOutcome}
			second := &Entry{Kind: KindResult, Path: "use", place: keyOutcome}
			if test.stepIsFirst {
				first, second = second, first
			}
			j := New()
			j.Add(&Entry{Kind: KindSignal, Name: "m"})
			j.Add(&Entry{Kind: KindListen, Path: "m", Signal: "m", Trace: test.trace, place: keyStart})
			j.Add(first)
			j.Add(second)
			j.Add(&Entry{Kind: KindTrace, Trace: []string{"c use"}, place: keyNote})
			if unread := j.UnreadSignals(SignalSet{"m": {1}}); len(unread) != test.unread {
				t.Errorf("%d signals are unread, want %d", len(unread), test.unread)
			}
		})
	}
}
