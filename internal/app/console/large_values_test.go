//go:build slow

package console_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

func testLargeValues(t *testing.T, s *site, b *browser) {
	ctx := registry.WithLargeValues(t.Context())
	values := map[string]string{}
	store := func(entry string, mebibytes int) *registry.LargeValue {
		values[entry] = `["` + strings.Repeat("x", mebibytes<<20) + `",3544790567247868102]`
		large, err := s.StoreValue(ctx, registry.JSON(values[entry]))
		check(t, err)
		return &large
	}
	input, step, result := store("input", 2), store("1", 3), store("result", 4)
	job := journal.NewJob("scan", "scan", input.Placeholder())
	job.LargeInput = input
	_, err := s.RegisterProcess(ctx, job)
	check(t, err)
	claim, err := s.ClaimProcessLease(ctx, "scan", worker, 60_000)
	check(t, err)
	request, err := (&journal.Entry{Kind: journal.KindResult, Path: "read", Value: step.Placeholder()}).Request()
	check(t, err)
	request.Large = step
	_, err = s.AppendEvent(ctx, "scan", request, claim.Acquired.Fence())
	check(t, err)
	rejected, err := s.FinishProcesses(ctx, []registry.ProcessEnd{{
		ProcessID: "scan", Fence: *claim.Acquired.Fence(), LargeResult: result,
		Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: result.Placeholder()},
	}})
	check(t, err)
	if len(rejected) > 0 {
		t.Fatal(rejected[0].Refusal)
	}

	folder := t.TempDir()
	_, err = chromedp.Call(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: folder})
	check(t, err)
	b.open("process?id=scan")
	b.picture()
	for entry, want := range values {
		b.clickRow(map[string]string{"input": "scan", "1": "read", "result": "scan"}[entry])
		b.panelHas(fmt.Sprintf("Large value, %d.0 MiB", len(want)>>20))
		b.await("no placeholder is shown", `!document.body.textContent.includes('SHA-256')`)
		b.click("Download scan-" + entry)
		nodetest.Eventually(t, entry+" is downloaded", func() error {
			got, err := os.ReadFile(filepath.Join(folder, "scan-"+entry+".json"))
			if err == nil && string(got) != want {
				return fmt.Errorf("the file has %d bytes", len(got))
			}
			return err
		})
	}
	b.click("Retry")
	b.click(copyAgain)
	b.fill("reason", "once more")
	b.click("Retry job")
	b.see("Caused by\nscan")
}
