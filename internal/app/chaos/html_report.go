package chaos

import (
	"bytes"
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"os"
	"slices"
	"time"
)

//go:embed report.html
var pageText string

var page = template.Must(template.New("report").Parse(pageText))

// The drawing, in pixels.
const (
	axisLeft  = 110
	rowHeight = 16
	// A second is at least minSecond wide, so a long run is scrolled.
	minWidth, minSecond = 1050, 12
	// maxBars and maxLanes bound the page of a large run.
	maxBars, maxLanes = 30_000, 40
)

// bar is a rectangle on the time axis. A mark has no length.
type bar struct {
	X, Y, Width, Height float64
	Class, Title        string
}

type caption struct {
	X, Y float64
	Text string
}

// picture has everything of a run on one time axis.
type picture struct {
	Width, Height       float64
	Bars                []bar
	Rows, Ticks, Rounds []caption
	// LeftOut counts the attempts, payments, grants and writes that did not fit.
	LeftOut int

	perSecond float64
}

func (p *picture) x(at time.Duration) float64 {
	return float64(int(10*(axisLeft+at.Seconds()*p.perSecond))) / 10
}

// addRow returns the top of a new row.
func (p *picture) addRow(name string) float64 {
	p.Rows = append(p.Rows, caption{axisLeft - 8, p.Height + rowHeight - 4, name})
	p.Height += rowHeight
	return p.Height - rowHeight
}

func (p *picture) draw(top, height float64, s span, class, format string, args ...any) {
	title := fmt.Sprintf(format, args...) + "\nat " + seconds(s.from)
	if s.to > s.from {
		title += ", for " + seconds(s.to-s.from)
	}
	p.Bars = append(p.Bars, bar{p.x(s.from), top + 1, max(2, p.x(s.to)-p.x(s.from)), height - 2, class, title})
}

func newPicture(v *Verdict, rounds []*history) *picture {
	end := rounds[len(rounds)-1].to
	p := &picture{perSecond: max(minSecond, minWidth/end.Seconds()), Height: 2 * rowHeight}
	p.Width = p.x(end) + 20
	for at := time.Duration(0); at < end; at += 10 * time.Second {
		p.Ticks = append(p.Ticks, caption{p.x(at), 2*rowHeight - 4, seconds(at)})
	}
	top := p.addRow("findings")
	for _, f := range v.Findings {
		if at := time.Duration(f.AtMs) * time.Millisecond; f.Level != LevelNote && at > 0 {
			p.draw(top, rowHeight, span{at, at}, "finding", "%s %s", f.Subject, f.Text)
		}
	}
	rows := make(map[string]float64)
	for _, name := range rounds[0].rowNames() {
		rows[name] = p.addRow(name)
	}
	for _, h := range rounds {
		p.Rounds = append(p.Rounds, caption{p.x(h.from), rowHeight - 4, roundName(h.number)})
		p.drawProcesses(h, rows)
	}
	if v.Locks > 0 {
		p.drawLocks(rounds)
		return p
	}
	payments, jobs := p.addRow("payments"), p.addRow("jobs")
	// The rounds with faults come first, in case that the page gets full.
	for _, h := range slices.Concat(rounds[1:], rounds[:1]) {
		p.drawJobs(h, jobs)
		p.drawPayments(h, payments)
	}
	return p
}

func (h *history) rowNames() []string {
	names := []string{"n1", "n2", "n3"}
	for i := 0; slices.ContainsFunc(h.workers, func(w *worker) bool { return w.index == i }); i++ {
		names = append(names, workerName(i))
	}
	return names
}

// colour is the class of a worker's bars.
func (w *worker) colour() string { return fmt.Sprintf("w%d", w.index%5) }

func (p *picture) drawProcesses(h *history, rows map[string]float64) {
	for _, leader := range h.leaders {
		p.draw(rows[leader.label], rowHeight, leader.span, "leader", "%s is the leader", leader.label)
	}
	for _, w := range h.workers {
		version := ""
		if w.next {
			version = ", in the next version"
		}
		p.draw(rows[w.name], rowHeight, span{w.from, min(w.to, h.to)}, w.colour(), "%s is running%s", w.name, version)
	}
	for _, f := range h.faults {
		struck := f.nodes
		if f.worker != nil {
			struck = []string{f.worker.name}
		}
		for _, name := range struck {
			p.draw(rows[name], rowHeight, f.span, "fault", "%s", f.text)
		}
	}
}

// drawJobs puts each attempt into the first lane that is free.
func (p *picture) drawJobs(h *history, top float64) {
	const laneHeight = 8
	var freeFrom []float64
	for _, a := range h.attempts {
		held := h.held(a)
		lane := slices.IndexFunc(freeFrom, func(x float64) bool { return x <= p.x(held.from) })
		if lane < 0 && len(freeFrom) < maxLanes {
			lane, freeFrom = len(freeFrom), append(freeFrom, 0)
		}
		if lane < 0 || len(p.Bars) >= maxBars {
			p.LeftOut++
			continue
		}
		class, y := a.worker.colour(), top+float64(lane*laneHeight)
		if a.released == 0 || a.released > held.to {
			class += " broken"
		}
		p.draw(y, laneHeight, held, class, "%s on %s, fencing token %d", a.job, a.worker.name, a.fencingToken)
		freeFrom[lane], p.Height = max(p.x(held.to), p.x(held.from)+2)+1, max(p.Height, y+laneHeight)
	}
}

func (p *picture) drawPayments(h *history, top float64) {
	for _, pay := range h.payments {
		class, outcome := "payment", "deduplicated"
		if pay.done {
			outcome = "paid"
		}
		if pay.spoiled != "" {
			class, outcome = "fault", string(pay.spoiled)
		} else if len(p.Bars) >= maxBars {
			p.LeftOut++
			continue
		}
		p.draw(top, rowHeight, span{pay.at, pay.at}, class, "%s from %s, key %s: %s", pay.job, pay.worker.name, cmp.Or(pay.key, "none"), outcome)
	}
}

// drawLocks gives a row to each lock. If there are too many, it prefers those that moved most often.
func (p *picture) drawLocks(rounds []*history) {
	const labelLength = 17
	grants := make(map[string]int)
	for _, h := range rounds {
		for name, holds := range h.locks.byName {
			grants[name] += len(holds)
		}
	}
	names := slices.SortedFunc(maps.Keys(grants), func(a, b string) int { return cmp.Or(grants[b]-grants[a], cmp.Compare(a, b)) })
	rejected, rows := p.addRow("rejected writes"), make(map[string]float64)
	for _, name := range slices.Sorted(slices.Values(names[:min(len(names), maxLanes)])) {
		label := []rune(name)
		if len(label) > labelLength { // names differ at the end
			label = append([]rune("…"), label[len(label)-labelLength+1:]...)
		}
		rows[name] = p.addRow(string(label))
	}
	for _, h := range slices.Concat(rounds[1:], rounds[:1]) {
		for _, l := range h.locks.holds {
			top, shown := rows[l.name]
			if !shown || len(p.Bars) >= maxBars {
				p.LeftOut++
				continue
			}
			class := l.worker.colour()
			if l.superseded() {
				class += " broken"
			}
			p.draw(top, rowHeight, span{l.granted, min(l.end(), h.to)}, class, "%s held by %s, fencing token %d", l.name, l.worker.name, l.fencingToken)
		}
		for _, w := range h.locks.rejected {
			if len(p.Bars) >= maxBars {
				p.LeftOut++
				continue
			}
			p.draw(rejected, rowHeight, span{w.at, w.at}, w.worker.colour(), "a stale write of %s under %s was rejected", w.worker.name, w.job)
		}
	}
}

type faultRow struct{ Round, At, Length, Standstill, Text string }

func writeReport(v *Verdict, rounds []*history) error {
	var faults []faultRow
	for _, h := range rounds {
		for _, f := range h.faults {
			faults = append(faults, faultRow{roundName(h.number), seconds(f.from), seconds(f.to - f.from), seconds(h.standstill(f)), f.text})
		}
	}
	var all []Line
	for _, f := range v.Findings {
		all = append(all, f.line())
	}
	var text bytes.Buffer
	err := page.Execute(&text, struct {
		*Verdict
		Picture   *picture
		FaultRows []faultRow
		All       []Line
	}{v, newPicture(v, rounds), faults, all})
	if err != nil {
		return err
	}
	return os.WriteFile(v.Report, text.Bytes(), 0o644)
}
