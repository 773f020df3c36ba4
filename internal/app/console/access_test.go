//go:build slow

package console_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

// spoken is a node of the accessibility tree, which is what a screen reader gets.
type spoken struct{ role, name string }

func (b *browser) tree() (tree []spoken) {
	b.t.Helper()
	result, err := chromedp.Call(b.ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	check(b.t, err)
	text := func(value *accessibility.Value) (text string) {
		if value != nil {
			check(b.t, json.Unmarshal(value.Value, &text))
		}
		return text
	}
	for _, node := range result.Nodes {
		if !node.Ignored {
			tree = append(tree, spoken{text(node.Role), text(node.Name)})
		}
	}
	return tree
}

// hear waits until the tree has a node of a role with a text in its name.
func (b *browser) hear(role, text string) {
	b.t.Helper()
	nodetest.Eventually(b.t, "a screen reader gets "+text, func() error {
		tree := slices.DeleteFunc(b.tree(), func(node spoken) bool { return node.role != role })
		if !slices.ContainsFunc(tree, func(node spoken) bool { return strings.Contains(node.name, text) }) {
			return fmt.Errorf("it gets %q", tree)
		}
		return nil
	})
}

func (b *browser) focus(selector string) {
	b.t.Helper()
	b.await("the focus is put on "+selector, fmt.Sprintf(`(document.querySelector(%[1]q).focus(), document.activeElement.matches(%[1]q))`, selector))
}

// focused waits until the focus is on such an element with this text.
func (b *browser) focused(selector, text string) {
	b.t.Helper()
	b.await("the focus is on "+selector+" "+text, fmt.Sprintf(`document.activeElement.matches(%q) && document.activeElement.textContent.includes(%q)`, selector, text))
}

func testFocus(t *testing.T, s *site, b *browser) {
	for _, id := range []string{"key-1", "key-2", "key-3"} {
		s.submit(t, "key", id)
	}
	b.open("processes?kind=key")
	b.press(kb.Tab)
	b.focused("a", "Skip to content")
	b.press(kb.Enter)
	b.focused("h1", "Jobs: key")

	// A filter applies at once, is told, and keeps the focus.
	b.focus("[name=status]")
	b.press(kb.ArrowUp)
	b.await("the count is told", `location.search.includes('status=any') && document.getElementById('spoken').textContent === '3 jobs match'`)
	b.focused("[name=status]", "")

	// Rows come and go around the one that has the focus.
	b.open("processes?kind=key")
	b.focus(".processes a")
	b.shortcut("j")
	s.fail(t, "key-3", "no", "")
	s.submit(t, "key", "key-4")
	b.listed("key-4", "key-2", "key-1")
	b.focused("a", "key-2")
	b.press(kb.Enter)
	b.focused("h1", "key-2")

	b.focus(".actions button") // once the node has been up for a while, a link to the workers precedes it
	b.press(kb.Tab)
	b.focused("button", "Cancel")
	b.press(kb.Enter)
	b.focused("dialog [name=reason]", "")
	b.hear("dialog", "Cancel key-2?")
	b.press(kb.Escape)
	b.focused("main button", "Cancel")
	// The button goes away with the end of the process.
	b.press(kb.Enter)
	b.focused("dialog [name=reason]", "")
	b.press("not needed" + kb.Enter)
	b.see("Cancelled")
	b.focused("h1", "key-2")
	b.do("go back", chromedp.Evaluate[chromedp.Void]("void history.back()"))
	b.focused("h1", "Jobs: key")
}

// contrast is true if all colours of text stand out from both backgrounds as WCAG AA asks.
const contrast = `(() => {
	const light = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).match(/\w\w/g)
		.map((hex) => ((parseInt(hex, 16) / 255 + .055) / 1.055) ** 2.4).reduce((sum, part, i) => sum + part * [.2126, .7152, .0722][i], .05)
	return ['--ink', '--soft', '--alarm'].every((text) => ['--paper', '--wash'].every((back) => Math.max(light(text) / light(back), light(back) / light(text)) >= 4.5))
})()`

func testEveryPage(t *testing.T, s *site, b *browser) {
	kind := strings.Repeat("wide", 30)
	s.submit(t, kind, longID+"2", work.Label("a", strings.Repeat("b", 60)))
	s.fail(t, longID+"2", work.FailurePanic, strings.Repeat("long", 100))
	s.submit(t, kind, "wide")
	s.holdLock(t, "locks/"+kind, kind)
	check(t, work.SetSchedule(t.Context(), s, work.ScheduleSpec{Name: kind, Times: "0 3 1 7 *", Kind: kind}))
	b.open("")
	b.await("light colours can be read", contrast)
	b.size(320, 740)
	defer b.size(1280, 900)
	b.dark(true)
	defer b.dark(false)
	b.await("it is dark", `/^rgb\((\d|1\d), /.test(getComputedStyle(document.documentElement).backgroundColor)`)
	b.await("dark colours can be read", contrast)
	for name, address := range map[string]string{
		"overview": "", "list": "processes?status=any&time=ended&kind=" + kind, "process": "process?id=" + longID + "2", "activity": "activity?kind=" + kind,
		"inbox": "inbox", "failures": "failures", "workers": "workers", "schedules": "schedules", "limits": "limits?prefix=", "repairs": "bulks", "nodes": "nodes",
		"locks": "locks", "lock": "lock?name=locks/" + kind,
	} {
		t.Run(name, func(t *testing.T) {
			b := b.in(t)
			b.dark(true)
			b.open(address)
			b.picture()
			b.await("the page is as wide as the screen", `document.documentElement.scrollWidth <= 320`)
			b.await("it has one heading, and that is no error", `document.querySelectorAll('h1').length === 1 && !document.body.innerText.includes('request failed')`)
			tree := b.tree()
			for i, node := range tree {
				if node.name == "" && slices.Contains([]string{"link", "button", "textbox", "searchbox", "combobox", "checkbox", "image", "heading", "navigation", "table"}, node.role) {
					t.Errorf("a %s has no name", node.role)
				}
				if node.role == "button" && !strings.Contains(node.name, "picker") && slices.Index(tree, node) != i {
					t.Errorf("two buttons are called %q", node.name)
				}
			}
			b.accessible()
		})
	}
}
