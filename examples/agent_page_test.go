//go:build unix && slow

package examples_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// openTab starts a headless browser. An exception in a page fails the test.
func openTab(t *testing.T, chromium string) context.Context {
	paralleltest.NeedsStableNetwork(t)
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(chromium), chromedp.StartTimeout(nodetest.Patience))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // as root it does not start otherwise
	}
	tab, cancel := chromedp.NewContext(t.Context(), chromedp.WithAllocatorOptions(options...))
	t.Cleanup(cancel)
	check(t, chromedp.Do(tab, chromedp.EmulateViewport(900, 700)))
	messages, done := chromedp.Console(tab), make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for message, err := range messages {
			if err == nil && message.IsException() {
				t.Errorf("in the page: %s", message.Text)
			}
		}
	}()
	return tab
}

// page drives the page of examples/agent.
type page struct {
	t   *testing.T
	tab context.Context
}

func (p page) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.tab, nodetest.Patience)
	defer cancel()
	check(p.t, chromedp.Do(ctx, actions...))
}

func evaluate[T any](p page, expression string) (T, error) {
	ctx, cancel := context.WithTimeout(p.tab, 10*time.Second)
	defer cancel()
	return chromedp.Run(ctx, chromedp.Evaluate[T](expression))
}

// await waits until an expression is true.
func (p page) await(expression string) {
	p.t.Helper()
	for deadline := time.Now().Add(nodetest.Patience); ; time.Sleep(20 * time.Millisecond) {
		is, err := evaluate[bool](p, expression)
		if is {
			return
		}
		if time.Now().After(deadline) {
			shown, _ := evaluate[string](p, "document.body.innerText")
			p.t.Fatalf("gave up waiting for %s (%v); the page says:\n%s", expression, err, shown)
		}
	}
}

func (p page) text(selector string) string {
	p.t.Helper()
	text, err := evaluate[string](p, fmt.Sprintf("document.querySelector(%q).textContent", selector))
	check(p.t, err)
	return text
}

func (p page) awaitText(selector, text string) {
	p.t.Helper()
	p.await(fmt.Sprintf("document.querySelector(%q).textContent === %q", selector, text))
}

func (p page) awaitAnswer(text string) {
	p.t.Helper()
	p.awaitText("#answer", text)
}

// awaitEnd waits until the run and its stream have finished, and checks the final text.
func (p page) awaitEnd(label, state, answer string) {
	p.t.Helper()
	p.awaitText("#state", label)
	p.await(fmt.Sprintf("document.querySelector('#answer').dataset.ended === %q", state))
	if got, problem := p.text("#answer"), p.text("#error"); got != answer || problem != "" {
		p.t.Errorf("the page shows the error %q and the answer\n%s\nwant\n%s", problem, got, answer)
	}
}

func (p page) click(selector string) {
	p.t.Helper()
	p.await(fmt.Sprintf("document.querySelector(%q).checkVisibility()", selector))
	p.do(chromedp.Click(chromedp.CSS(selector)))
}

// start begins a run from the form.
func (p page) start(url, question string, approvalSeconds int) {
	p.t.Helper()
	p.do(chromedp.Navigate(url),
		chromedp.SetValue(chromedp.CSS("[name=question]"), question),
		chromedp.SetValue(chromedp.CSS("[name=seconds]"), fmt.Sprint(approvalSeconds)))
	p.click("#start")
}

// tokensRequested is an expression that counts the page's requests for a stream token.
const tokensRequested = `performance.getEntriesByType('resource').filter((r) => r.name.endsWith('/token')).length`

func (p page) tokensRequested() int {
	p.t.Helper()
	count, err := evaluate[int](p, tokensRequested)
	check(p.t, err)
	return count
}

// picture saves a screenshot in the directory HOLDFAST_PICTURES, if that is set.
func (p page) picture(name string) {
	p.t.Helper()
	if dir := os.Getenv("HOLDFAST_PICTURES"); dir != "" {
		png, err := chromedp.Run(p.tab, chromedp.FullScreenshot(100))
		check(p.t, err)
		check(p.t, os.WriteFile(filepath.Join(dir, name), png, 0o644))
	}
}
