//go:build unix && slow

package examples_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/examples/agent/mockmodel"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	busQuestion = "Should our city switch to electric buses?"
	// wholeAnswer quotes the last line of the 5 MB document, in its second point.
	wholeAnswer = `You asked: “%s” This is what I found.

• An electric bus costs €0.41 per km to run, against €0.78 for diesel.
• The fleet report shows that 34 of our 40 routes need under 220 km a day.
• At −10 °C, the range drops from 350 km to about 240 km.
• The higher purchase price is recovered in 8.1 years.

I recommend replacing the buses on the short routes as they wear out, and keeping diesel on the six long routes until the depot can charge at midday.
`
)

// TestTheAgentInABrowser drives the page of examples/agent against real processes. With
// HOLDFAST_PICTURES set to docs/images, it regenerates agent.png.
func TestTheAgentInABrowser(t *testing.T) {
	t.Parallel()
	chromium := prereqtest.Chromium(t)
	rig := startAgentRig(t)
	tab := openTab(t, chromium)

	t.Run("the leader and the worker are killed", func(t *testing.T) {
		p, whole := page{t, tab}, fmt.Sprintf(wholeAnswer, busQuestion)
		rig.model.holdAfter("against ")
		p.start(rig.url, busQuestion, 120)
		p.awaitAnswer(upTo(whole, "against "))

		// All nodes are up, so the page asks for another token only because its token has expired.
		tokens := p.tokensRequested()
		p.await(fmt.Sprint(tokensRequested, " > ", tokens))
		rig.model.holdAfter("fleet ")
		p.awaitAnswer(upTo(whole, "fleet "))

		leader, err := rig.cluster.Leader(t.Context())
		check(t, err)
		check(t, rig.cluster.Node(leader).Kill())
		rig.model.holdAfter("drops ")
		p.awaitAnswer(upTo(whole, "drops "))

		// The next worker starts the answer again, and the page takes the first text back.
		rig.killWorker()
		rig.model.holdAfter("asked: ")
		rig.startWorker()
		p.awaitAnswer("You asked: ")
		rig.model.holdAfter("")
		p.awaitText("#state", "Needs approval")
		p.awaitAnswer(whole)
		p.await(`document.querySelector('#tools').innerText.includes('5.0 MB')`)
		p.picture("agent.png")

		p.click("#approve")
		p.awaitEnd("Published", "completed", whole)
		bill := rig.bill(t, p.text("#job"))
		if len(bill) != 2 || bill[0].Repeats != 0 || bill[1].Repeats == 0 || bill[1].Reply != whole {
			t.Errorf("want the plan, and the answer with a free repeat, got %+v", bill)
		}
		if most := rig.mostToolsAtOnce(t, p.text("#job")); most != 2 {
			t.Errorf("%d tools ran at once, want 2", most)
		}
		p.do(chromedp.Reload())
		p.awaitEnd("Published", "completed", whole)

		// With the first node down, a page has to move on to another.
		check(t, rig.cluster.Node(leader).Start())
		check(t, rig.cluster.AwaitReady(t.Context()))
		check(t, rig.cluster.Node(0).Kill())
	})

	t.Run("stop keeps the partial text", func(t *testing.T) {
		const markup = `<b>Why</b> <img src=x onerror="document.body.remove()">?`
		p, partial := page{t, tab}, upTo(fmt.Sprintf(wholeAnswer, markup), "costs ")
		rig.model.holdAfter("costs ")
		p.start(rig.url, markup, 120)
		p.awaitAnswer(partial)
		p.click("#stop")
		p.awaitEnd("Stopped", "cancelled", partial)
	})

	t.Run("the deadline expires", func(t *testing.T) {
		p := page{t, tab}
		rig.model.holdAfter("")
		p.start(rig.url, busQuestion, 1)
		p.awaitEnd("Not approved in time", "completed", fmt.Sprintf(wholeAnswer, busQuestion))
		p.await(`document.querySelector('#approval').hidden`)
	})
}

// upTo returns text up to the end of the first mark.
func upTo(text, mark string) string { return text[:strings.Index(text, mark)+len(mark)] }

func (r *agentRig) bill(t *testing.T, job string) (charges []mockmodel.Charge) {
	t.Helper()
	response, err := http.Get(r.url + "/v1/bill/" + job)
	check(t, err)
	defer response.Body.Close()
	check(t, json.NewDecoder(response.Body).Decode(&charges))
	return charges
}

// mostToolsAtOnce returns the peak number of a job's children that ran at the same time.
func (r *agentRig) mostToolsAtOnce(t *testing.T, job string) (most int) {
	t.Helper()
	c, err := client.Dial(r.cluster.Addrs())
	check(t, err)
	defer c.Close()
	var tools []work.Job
	for tool, err := range work.List(t.Context(), c, registry.ProcessListFilter{CausedBy: job, Status: registry.StatusAny}) {
		check(t, err)
		tools = append(tools, tool)
	}
	for _, tool := range tools {
		running := 0
		for _, other := range tools {
			if !other.StartedAt.After(tool.StartedAt) && other.EndedAt.After(tool.StartedAt) {
				running++
			}
		}
		most = max(most, running)
	}
	return most
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
