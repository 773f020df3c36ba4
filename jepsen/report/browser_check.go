package report

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// browsers lists the executable names of Chromium and Chrome.
var browsers = []string{"chromium", "chromium-browser", "google-chrome", "google-chrome-stable"}

// FindBrowser returns the path of a browser that [Look] can use.
func FindBrowser() (string, error) {
	for _, name := range browsers {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("no browser found (tried %s): install Chromium, or pass --browser", strings.Join(browsers, ", "))
}

// Look opens a report in a headless browser, saves a screenshot to picture, and verifies that the
// page rendered completely, without script errors or misplaced shapes.
func Look(ctx context.Context, browser, page, picture string) error {
	page, err := filepath.Abs(page)
	if err != nil {
		return err
	}
	if _, err := os.Stat(page); err != nil {
		return err
	}
	profile, err := os.MkdirTemp("", "holdfast-browser-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(profile)
	see := func(what ...string) (string, error) {
		args := []string{"--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update",
			"--disable-sync", "--hide-scrollbars", "--window-size=1280,2400", "--user-data-dir=" + profile}
		if os.Geteuid() == 0 {
			args = append(args, "--no-sandbox") // the sandbox does not work as root
		}
		cmd := exec.CommandContext(ctx, browser, append(append(args, what...), "file://"+page)...)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("%s failed: %w\n%s", browser, err, strings.TrimSpace(stderr.String()))
		}
		return string(out), nil
	}
	if _, err := see("--screenshot=" + picture); err != nil {
		return err
	}
	if _, err := os.Stat(picture); err != nil {
		return fmt.Errorf("the browser saved no screenshot: %w", err)
	}
	drawn, err := see("--dump-dom")
	if err != nil {
		return err
	}
	return judge(drawn)
}

// chartData has, for each chart, the lists of [picture] that it draws.
var chartData = [][]string{{"faults", "violations"}, {"leaders"}, {"points"}, {"points"}, {"workers"}, {"leases"}}

// chartsWithData returns how many charts of a page have something to show.
func chartsWithData(drawn string) (n int) {
	for _, lists := range chartData {
		if slices.ContainsFunc(lists, func(list string) bool { return strings.Contains(drawn, `"`+list+`":[{`) }) {
			n++
		}
	}
	return n
}

var (
	failed  = regexp.MustCompile(`data-failed="([^"]*)"`)
	shape   = regexp.MustCompile(`<rect x="([^"]*)" y="([^"]*)" width="([^"]*)" height="([^"]*)"`)
	nowhere = regexp.MustCompile(`="[^"]*(?:NaN|Infinity|undefined)[^"]*"`)
)

// widest is the width of a chart. It must match page.js.
const widest = 1160

// judge validates the DOM of a rendered page.
func judge(drawn string) error {
	if m := failed.FindStringSubmatch(drawn); m != nil {
		return fmt.Errorf("the page's script failed: %s", m[1])
	}
	if !strings.Contains(drawn, `data-drawn="yes"`) {
		return errors.New("the page's script did not finish")
	}
	if n, want := strings.Count(drawn, "<svg "), chartsWithData(drawn); n != want {
		return fmt.Errorf("the page has %d charts instead of %d", n, want)
	}
	if m := nowhere.FindString(drawn); m != "" {
		return fmt.Errorf("an element has an invalid coordinate: %s", m)
	}
	for _, m := range shape.FindAllStringSubmatch(drawn, -1) {
		var at [4]float64
		for i := range at {
			n, err := strconv.ParseFloat(m[i+1], 64)
			if err != nil || n < 0 {
				return fmt.Errorf("a shape has an invalid position or size: %s", m[0])
			}
			at[i] = n
		}
		if at[0]+at[2] > widest {
			return fmt.Errorf("a shape overflows its chart: %s", m[0])
		}
	}
	return nil
}
