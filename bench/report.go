package main

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
)

// spread is the median of all rounds with the lowest and the highest.
type spread struct{ Median, Low, High float64 }

func spreadOf(values []float64) spread {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	if n == 0 {
		return spread{}
	}
	return spread{(sorted[(n-1)/2] + sorted[n/2]) / 2, sorted[0], sorted[n-1]}
}

func (s spread) String() string {
	return fmt.Sprintf("%s (%s to %s)", short(s.Median), short(s.Low), short(s.High))
}

// short formats a number with three significant digits.
func short(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

func (m *measured) over(load int, value func(loadgen.Result) float64) spread {
	var values []float64
	for _, result := range m.results[load] {
		values = append(values, value(result))
	}
	return spreadOf(values)
}

// ratio is the first system's throughput divided by that of m in the same round.
func (r *report) ratio(m *measured, load int) spread {
	var values []float64
	for i, result := range m.results[load] {
		if speed(result) > 0 {
			values = append(values, speed(r.systems[0].results[load][i])/speed(result))
		}
	}
	return spreadOf(values)
}

func (l load) String() string {
	what := "lifecycles/s"
	if l.workload == reads {
		what = "reads/s"
	}
	if l.callers == 1 {
		return what + ", 1 caller"
	}
	return fmt.Sprintf("%s, %d callers", what, l.callers)
}

func (r *report) print(w io.Writer) {
	t := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	defer t.Flush()
	row := func(name string, cell func(m *measured) string) {
		fmt.Fprint(t, name)
		for _, m := range r.systems {
			fmt.Fprint(t, "\t", cell(m))
		}
		fmt.Fprintln(t)
	}
	row("", func(m *measured) string { return m.system.Label() })
	for i, l := range r.loads {
		row(l.String(), func(m *measured) string {
			text := m.over(i, speed).String()
			if m != r.systems[0] {
				text += fmt.Sprintf(", ratio %s", short(r.ratio(m, i).Median))
			}
			return text
		})
		row("  p50 / p99 ms", func(m *measured) string {
			return short(m.over(i, p50).Median) + " / " + short(m.over(i, p99).Median)
		})
	}
	if r.options.rows > 0 {
		row("memory per process, KB", func(m *measured) string { return short(m.memory / 1000) })
		row("disk per process, KB", func(m *measured) string { return short(m.disk / 1000) })
	}
}

func p50(r loadgen.Result) float64 { return r.LatencyMs.P50 }
func p99(r loadgen.Result) float64 { return r.LatencyMs.P99 }

//go:embed page.html
var pageText string

var page = template.Must(template.New("page").Parse(pageText))

// chart is a line chart with logarithmic axes.
type chart struct {
	Title, X, Y string
	Lines       []line
	XTicks      []tick
	YTicks      []tick
}

type line struct {
	Name   string
	Number int
	Points []point
	Path   string
	// EndX and EndY are the position of the label.
	EndX, EndY float64
}

type point struct {
	// X and Y are data values until draw converts them to coordinates.
	X, Y float64
	Text string
}

type tick struct {
	At   float64
	Text string
}

// The chart's size, and the margins for its axes and labels.
const (
	chartWidth, chartHeight = 640.0, 300.0
	chartLeft, chartRight   = 52.0, 110.0
	chartTop, chartBottom   = 12.0, 34.0
)

// axis maps values to coordinates on a logarithmic scale.
func axis(values []float64, from, to float64) (place func(float64) float64, ticks []tick) {
	low, high := slices.Min(values), slices.Max(values)
	low, high = math.Log10(low)-0.05, math.Log10(high)+0.05
	place = func(v float64) float64 { return from + (math.Log10(v)-low)/(high-low)*(to-from) }
	steps := []float64{1, 2, 5}
	if high-low > 2 {
		steps = []float64{1}
	}
	for power := math.Floor(low); power <= high; power++ {
		for _, step := range steps {
			v := step * math.Pow(10, power)
			if l := math.Log10(v); l >= low && l <= high {
				ticks = append(ticks, tick{place(v), short(v)})
			}
		}
	}
	return place, ticks
}

// draw converts the values of a chart to coordinates.
func (c *chart) draw() {
	var xs, ys []float64
	for _, l := range c.Lines {
		for _, p := range l.Points {
			xs, ys = append(xs, p.X), append(ys, p.Y)
		}
	}
	if len(xs) == 0 {
		return
	}
	var x, y func(float64) float64
	x, c.XTicks = axis(xs, chartLeft, chartWidth-chartRight)
	y, c.YTicks = axis(ys, chartHeight-chartBottom, chartTop)
	for i := range c.Lines {
		l := &c.Lines[i]
		var path strings.Builder
		for j := range l.Points {
			p := &l.Points[j]
			p.X, p.Y = x(p.X), y(p.Y)
			fmt.Fprintf(&path, "%.1f,%.1f ", p.X, p.Y)
			l.EndX, l.EndY = p.X+10, p.Y+4
		}
		l.Path = path.String()
	}
	c.separateNames()
}

// separateNames moves overlapping labels apart.
func (c *chart) separateNames() {
	const height = 16
	order := make([]*line, len(c.Lines))
	for i := range c.Lines {
		order[i] = &c.Lines[i]
	}
	slices.SortFunc(order, func(a, b *line) int { return int(a.EndY - b.EndY) })
	for i := 1; i < len(order); i++ {
		order[i].EndY = max(order[i].EndY, order[i-1].EndY+height)
	}
}

// bars compares one figure of all systems.
type bars struct {
	Title string
	Bars  []bar
}

type bar struct {
	Name, Text string
	Number     int
	Percent    float64
}

func (r *report) bars(title string, value func(m *measured) float64, text func(m *measured) string) bars {
	b := bars{Title: title}
	greatest := 0.0
	for _, m := range r.systems {
		greatest = max(greatest, value(m))
	}
	for i, m := range r.systems {
		b.Bars = append(b.Bars, bar{m.system.Label(), text(m), i, 100 * value(m) / max(greatest, 1e-9)})
	}
	return b
}

func (r *report) writePage(path string) error {
	throughput := chart{Title: "Lifecycles per second, by callers", X: "callers", Y: "lifecycles/s"}
	latency := chart{Title: "Latency over load", X: "lifecycles/s", Y: "p99 of a lifecycle, ms"}
	for number, m := range r.systems {
		name := strings.TrimRight(strings.Fields(m.system.Label())[0], ",")
		t, l := line{Name: name, Number: number}, line{Name: name, Number: number}
		for i, load := range r.loads {
			done, slowest := m.over(i, speed), m.over(i, p99)
			if load.workload != lifecycles || done.Median == 0 {
				continue
			}
			text := fmt.Sprintf("%s, %v: %s/s, p99 %s ms", name, load.callers, done, slowest)
			t.Points = append(t.Points, point{float64(load.callers), done.Median, text})
			l.Points = append(l.Points, point{done.Median, slowest.Median, text})
		}
		throughput.Lines, latency.Lines = append(throughput.Lines, t), append(latency.Lines, l)
	}
	throughput.draw()
	latency.draw()
	last := len(r.loads) - 1
	var table strings.Builder
	r.print(&table)
	data := map[string]any{
		"When": r.when.Format("2 January 2006"), "Cores": runtime.NumCPU(), "System": runtime.GOOS + "/" + runtime.GOARCH,
		"Rounds": r.options.rounds, "Seconds": r.options.time.Seconds(), "Disks": len(r.options.disks),
		"Charts": []chart{throughput, latency},
		"Bars": []bars{
			r.bars("Linearizable reads per second, 64 callers", func(m *measured) float64 { return m.over(last, speed).Median },
				func(m *measured) string { return m.over(last, speed).String() }),
			r.bars("Memory per process with 300 bytes of input, all nodes", func(m *measured) float64 { return m.memory },
				func(m *measured) string { return short(m.memory/1000) + " KB" }),
			r.bars("Disk per process, all nodes", func(m *measured) float64 { return m.disk },
				func(m *measured) string { return short(m.disk/1000) + " KB" }),
		},
		"Table": table.String(),
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := page.Execute(file, data); err != nil {
		return err
	}
	return file.Close()
}
