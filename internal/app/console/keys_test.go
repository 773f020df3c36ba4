//go:build slow

package console_test

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestKeysAreShownAndRetriesRespectThem(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	nodetest.Eventually(t, "the cluster accepts keys", func() error {
		_, err := work.Submit(t.Context(), s, "turn", nil, work.ID("first"), work.Serial("<b>chat</b>"))
		return err
	})
	s.submit(t, "turn", "second", work.Serial("<b>chat</b>"))
	b.open("process?id=second")
	b.openDetails()
	b.see("Waiting for its turn after first", "<b>chat</b>", "Waiting behind", "Key held by")

	for name, key := range map[string]work.Option{"unique": work.Unique("k"), "debounced": work.Debounce("k", time.Hour)} {
		s.submit(t, name, name+"-old", key)
		check(t, work.Cancel(t.Context(), s, name+"-old", "no"))
		s.submit(t, name, name+"-new", key)
		b.open("process?id=" + name + "-old")
		b.click("Retry")
		b.fill("reason", "once more")
		b.click("Retry job")
		b.await("another job is shown", `!document.querySelector('h1').textContent.endsWith('-old')`)
		b.openDetails()
		b.see(map[string]string{"unique": "Merged submissions", "debounced": "Caused by\ndebounced-old"}[name])
	}
	b.fine()
}
