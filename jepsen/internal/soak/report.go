package soak

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/report"
)

// ReportFile is the name of the report in the output directory.
const ReportFile = "report.html"

// The size of a chart's plot area, as in report.html.
const plotWidth, plotHeight = 300, 100

//go:embed report.html
var pageText string

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	"style":  report.Style,
	"format": format,
	"round":  func(d time.Duration) time.Duration { return d.Round(time.Second) },
}).Parse(pageText))

type page struct {
	*Result
	// End is the time of the last sample.
	End    time.Duration
	Charts []chart
}

type chart struct{ Title, Top, Median, Points string }

func (r *Result) write(dir string) error {
	var html bytes.Buffer
	if err := pageTemplate.Execute(&html, newPage(r)); err != nil {
		return err
	}
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(dir, ReportFile), html.Bytes(), 0o640),
		os.WriteFile(filepath.Join(dir, "report.json"), data, 0o640))
}

func newPage(r *Result) *page {
	p := &page{Result: r}
	if len(r.Samples) == 0 {
		return p
	}
	p.End = r.Samples[len(r.Samples)-1].At
	forEachMeasure(r.Samples[0], func(source, measure string) {
		p.addChart(source+" "+measure, measure, linear, func(sample Sample) measures { return sample.Usage[source] })
	})
	for _, measure := range []string{"submit latency, median", "submit latency, p99", "workflow latency, median", "workflow latency, p99"} {
		// On a linear scale, one outage would flatten the rest.
		p.addChart(measure+" (ms, log scale)", measure, math.Log1p, func(sample Sample) measures { return sample.LatencyMs })
	}
	return p
}

func linear(value float64) float64 { return value }

func (p *page) addChart(title, measure string, scale func(float64) float64, source func(Sample) measures) {
	top := 1.0
	for _, sample := range p.Samples {
		top = max(top, source(sample)[measure])
	}
	var points strings.Builder
	var values []float64
	for _, sample := range p.Samples {
		if value, ok := source(sample)[measure]; ok {
			values = append(values, value)
			fmt.Fprintf(&points, "%s,%.1f ", p.X(sample.At), plotHeight*(1-scale(value)/scale(top)))
		}
	}
	if len(values) == 0 {
		return
	}
	p.Charts = append(p.Charts, chart{Title: title, Top: format(measure, top), Median: format(measure, median(values)), Points: points.String()})
}

// X returns the horizontal position of a time.
func (p *page) X(at time.Duration) string {
	return fmt.Sprintf("%.2f", plotWidth*min(1, at.Seconds()/p.End.Seconds()))
}
