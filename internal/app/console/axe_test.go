//go:build slow

package console_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// runAxe leaves a line for each serious or critical finding in window.axeFindings.
const runAxe = `window.axeFindings = undefined
void axe.run({ resultTypes: ['violations'], ...%s }).then(({ violations }) => violations
	.filter(({ impact }) => ['serious', 'critical'].includes(impact))
	.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => id + ' at ' + node.target + ': ' + node.failureSummary)), (error) => [String(error)])
	.then((findings) => { window.axeFindings = findings })`

// accessible fails the test for each serious or critical finding of axe-core in the page as it is
// now, in dark and in light. It leaves the page light. Without axe-core it skips only this check.
func (b *browser) accessible() {
	b.t.Helper()
	b.t.Run("accessible", func(t *testing.T) { b.in(t).checkBothSchemes() })
}

func (b *browser) checkBothSchemes() {
	b.t.Helper()
	script, err := os.ReadFile(cmp.Or(os.Getenv("HOLDFAST_TEST_AXE"), "node_modules/axe-core/axe.min.js"))
	if err != nil {
		prereqtest.Missing(b.t, "this test needs axe-core: run npm ci in internal/app/console, or set HOLDFAST_TEST_AXE to the path of axe.min.js")
	}
	if !evaluate[bool](b, "Boolean(window.axe)") {
		b.do("load axe-core", chromedp.Evaluate[chromedp.Void](string(script)+"\n;void 0"))
	}
	// The schemes differ only in their colors, so the other rules run once.
	b.dark(true)
	b.reportAxe("dark", "{ runOnly: ['color-contrast', 'link-in-text-block'] }")
	b.dark(false)
	b.reportAxe("light", "{}")
}

func (b *browser) reportAxe(scheme, options string) {
	b.t.Helper()
	b.await("the page is "+scheme, "matchMedia('(prefers-color-scheme: "+scheme+")').matches")
	b.do("run axe-core", chromedp.Evaluate[chromedp.Void](fmt.Sprintf(runAxe, options)))
	b.await("axe-core has finished", "Boolean(window.axeFindings)")
	for _, finding := range evaluate[[]string](b, "window.axeFindings") {
		b.t.Errorf("axe-core, %s: %s", scheme, finding)
	}
}

// evaluate returns the value of an expression in the page.
func evaluate[T any](b *browser, expression string) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, nodetest.Patience)
	defer cancel()
	value, err := chromedp.Run(ctx, chromedp.Evaluate[T](expression))
	check(b.t, err)
	return value
}
