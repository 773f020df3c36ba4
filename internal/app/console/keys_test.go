//go:build slow

package console_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestKeysAreShownAndRetriesRespectThem(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	s.submit(t, "turn", "first", work.Serial("<b>chat</b>"))
	s.submit(t, "turn", "second", work.Serial("<b>chat</b>"))
	b.open("process?id=second")
	b.openDetails()
	b.see("Waiting for its turn after first", "<b>chat</b>", "Waiting behind", "Key held by")

	for name, key := range map[string]work.Option{"unique": work.Unique("k"), "debounced": work.Debounce("k", time.Hour)} {
		s.submit(t, name, name+"-old", key)
		check(t, work.Cancel(t.Context(), s, name+"-old", "no"))
		s.submit(t, name, name+"-new", key)
		b.open("process?id=" + name + "-old")
		b.repairBy("copy")
		b.fill("reason", "once more")
		b.click("Retry job")
		b.await("another job is shown", `!document.querySelector('h1').textContent.endsWith('-old')`)
		b.openDetails()
		b.see(map[string]string{"unique": "Merged submissions", "debounced": "Caused by\ndebounced-old"}[name])
	}
	b.fine()
}

func TestTurnsOfAChat(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	s.runWorker(t, handleAsking)
	tab := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	const chat = "<b>chat</b>&id=7#"
	for i := range 4 {
		s.submit(t, "turn", fmt.Sprint("turn-", i), work.Serial(chat), work.Label("user", "ada"))
	}
	s.fail(t, "turn-0", "bad_reply", "the model sent no text")
	// The divergences use no attempts, and the third needs attention.
	for _, delayMs := range []uint64{1, 1, 3_600_000} {
		check(t, s.ReleaseForRetry(t.Context(), completion(s.next(t, "turn")), registry.Retry{
			Failure: &registry.RunFailure{Code: work.FailureReplayDiverged, Message: "another input"}, Uncounted: true, NotBefore: registry.Moment{AfterMs: delayMs},
		}))
	}
	_, err := work.Submit(t.Context(), s, "refund", 1200, work.ID("refund-1"), work.Serial("chat-8"), work.Label("a=b", " <i>\u202e"), work.Label("note", strings.Repeat("long", 15)))
	check(t, err)

	// on checks a page, also on a phone, and then follows its links.
	on := func(name, address string, texts []string, follow func(*browser)) {
		t.Run(name, func(t *testing.T) {
			b := tab.in(t)
			b.open(address)
			b.see(texts...)
			b.picture()
			b.accessible()
			b.size(320, 700)
			b.await("the page fits", "document.documentElement.scrollWidth <= 320")
			b.size(1280, 900)
			follow(b)
			b.fine()
		})
	}
	on("overview", "", []string{"1 job needs attention", "replay_diverged", "Recently failed", "bad_reply: the model sent no text"}, func(b *browser) {
		b.click("the jobs queued behind it")
		b.listed("turn-3", "turn-2", "turn-1")
	})
	on("list", "processes", []string{"Blocked by turn-1, which is failing", "user=ada"}, func(b *browser) {
		b.click(chat)
		b.listed("turn-3", "turn-2", "turn-1", "turn-0")
	})
	on("blocked", "process?id=turn-3", []string{"Blocked by turn-1", chat, "user=ada"}, func(b *browser) {
		b.click("turn-1")
		b.see("The replay has diverged", "Blocks the jobs queued behind it", "Attempts\n3")
	})
	on("inbox", "inbox", []string{"chat-8"}, func(b *browser) {
		b.click("a=b= <i>⟨U+202E⟩")
		b.listed("refund-1")
	})
}
