//go:build slow

package console_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// browser is a tab of a headless Chromium.
type browser struct {
	t    *testing.T
	ctx  context.Context
	base string
	// problems are exceptions of the page, and what its policy forbade.
	problems chan string
}

// openBrowser starts a browser for all tests that follow, on the pages of one node.
// Where there is none, it skips the test.
func openBrowser(t *testing.T, base string) *browser {
	t.Helper()
	paralleltest.NeedsStableNetwork(t)
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(prereqtest.Chromium(t)), chromedp.IgnoreCertErrors, chromedp.StartTimeout(nodetest.Patience))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // as root it does not start otherwise
	}
	ctx, cancel := chromedp.NewContext(t.Context(), chromedp.WithAllocatorOptions(options...))
	t.Cleanup(cancel)
	b := &browser{t: t, ctx: ctx, base: base, problems: make(chan string, 100)}
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("Chromium does not start: %v", err)
	}
	messages := chromedp.Console(ctx)
	go func() {
		for message, err := range messages {
			if err == nil && (message.IsException() || message.Source == "security") && len(b.problems) < cap(b.problems) {
				b.problems <- message.Text
			}
		}
	}()
	b.size(1280, 900)
	return b
}

// in returns the same tab for a subtest.
func (b *browser) in(t *testing.T) *browser {
	of := *b
	of.t = t
	return &of
}

// fine fails the test if something went wrong in the page since the last call.
func (b *browser) fine() {
	b.t.Helper()
	for len(b.problems) > 0 {
		b.t.Errorf("in the page: %s", <-b.problems)
	}
}

func (b *browser) do(what string, actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, nodetest.Patience)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		b.t.Fatalf("%s: %v; the page says:\n%s", what, err, b.text())
	}
}

func (b *browser) open(address string) {
	b.t.Helper()
	b.do("open "+address, chromedp.Navigate(b.base+"/ui/"+address), chromedp.WaitReady(chromedp.CSS("main:not([aria-busy])")))
}

func (b *browser) size(width, height int64) {
	b.t.Helper()
	b.do("resize", chromedp.EmulateViewport(width, height))
}

// dark makes the page think that its reader likes it dark, or light.
func (b *browser) dark(is bool) {
	b.t.Helper()
	scheme := emulation.MediaFeature{Name: "prefers-color-scheme", Value: "light"}
	if is {
		scheme.Value = "dark"
	}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{&scheme}}); err != nil {
		b.t.Fatal(err)
	}
}

// press types keys where the focus is.
func (b *browser) press(keys string) {
	b.t.Helper()
	b.do("press "+keys, chromedp.KeyEvent(keys))
}

// shortcut presses one key as a keyboard does: what the page makes of it is not typed
// as well.
func (b *browser) shortcut(key string) {
	b.t.Helper()
	text := strings.Replace(key, "Enter", "\r", 1)
	for _, event := range []input.DispatchKeyEventParams{
		{Type: input.DispatchKeyEventTypeKeyDown, Key: key, Text: text}, {Type: input.DispatchKeyEventTypeKeyUp, Key: key},
	} {
		if _, err := chromedp.Call(b.ctx, input.DispatchKeyEvent, event); err != nil {
			b.t.Fatal(err)
		}
	}
}

// paste puts the clipboard where the focus is.
func (b *browser) paste() {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: input.DispatchKeyEventTypeKeyDown, Commands: []string{"paste"}})
	check(b.t, err)
}

// click clicks the first thing with this text or label, once it is there.
func (b *browser) click(text string) {
	b.t.Helper()
	found := fmt.Sprintf(`[...document.querySelectorAll('dialog button, dialog label, main button, #notice button, a, footer button')].find((e) => [e.textContent.trim(), e.ariaLabel].includes(%q) && e.offsetParent && !e.disabled)`, text)
	b.await("there is "+text, "Boolean("+found+")")
	b.do("click "+text, chromedp.Evaluate[chromedp.Void]("void "+found+".click()"))
}

// fill puts a text into a field of the open dialog.
func (b *browser) fill(name, text string) {
	b.t.Helper()
	field := chromedp.CSS("dialog [name=" + name + "]")
	b.do("fill in "+name, chromedp.SetValue(field, text))
}

// await waits until an expression is true in the page.
func (b *browser) await(what, expression string) {
	b.t.Helper()
	deadline := time.Now().Add(nodetest.Patience)
	for {
		ctx, cancel := context.WithTimeout(b.ctx, 10*time.Second)
		is, err := chromedp.Run(ctx, chromedp.Evaluate[bool](expression))
		cancel()
		if err == nil && is {
			return
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("gave up waiting until %s (%v); the page says:\n%s", what, err, b.text())
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// see waits until the page says all of the texts.
func (b *browser) see(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.await("the page says "+text, fmt.Sprintf(`document.body.innerText.includes(%q)`, text))
	}
}

func (b *browser) text() string {
	ctx, cancel := context.WithTimeout(b.ctx, 10*time.Second)
	defer cancel()
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.innerText"))
	if err != nil {
		return err.Error()
	}
	return text
}

// picture keeps a picture of the page in the folder HOLDFAST_PICTURES, if that is
// given: they are to be looked at.
func (b *browser) picture() {
	b.t.Helper()
	folder := os.Getenv("HOLDFAST_PICTURES")
	if folder == "" {
		return
	}
	ctx, cancel := context.WithTimeout(b.ctx, nodetest.Patience)
	defer cancel()
	png, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
	if err == nil {
		name := strings.ReplaceAll(b.t.Name()[strings.IndexByte(b.t.Name(), '/')+1:], "/", "_")
		err = os.WriteFile(filepath.Join(folder, name+".png"), png, 0o644)
	}
	if err != nil {
		b.t.Error(err)
	}
}
