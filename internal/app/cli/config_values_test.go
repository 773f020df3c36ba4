package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

func TestConfig_ValueStoreAndStreams(t *testing.T) {
	d := newDesk(t)
	d.env["HOLDFAST_VALUE_GRACE"] = "96h"
	path := writeConfig(t, complete+"http-addr: 127.0.0.1:1\nvalue-store: s3://values/a?endpoint=http://127.0.0.1:1\n"+
		"stream-origins:\n  - HTTPS://App.Example.com:443/\n  - http://localhost:3000\n  - http://[::1]\n")
	got := served(t, d, "--config", path, "--stream-retention", "5m", "--upload-quota", "1GiB")
	if moving := served(t, d, "--config", path, "--step-value-threshold", "8KiB"); moving.StepValueThreshold != 8<<10 || got.StepValueThreshold != 0 {
		t.Errorf("the threshold is %d, and by default %d", moving.StepValueThreshold, got.StepValueThreshold)
	}
	if got.ValueStore != "s3://values/a?endpoint=http://127.0.0.1:1" || got.ValueGrace != 96*time.Hour || got.StreamRetention != 5*time.Minute || got.UploadQuota != 1<<30 ||
		!slices.Equal(got.StreamOrigins, []string{"https://app.example.com", "http://localhost:3000", "http://[::1]"}) {
		t.Errorf("the node has %+v", got)
	}

	path = writeConfig(t, complete)
	for flag, says := range map[string]string{
		"--value-store=s3://id:hunter2@values":          "AWS_SECRET_ACCESS_KEY",
		"--value-store=${STATE}/values":                 "${STATE}",
		"--value-grace=59s":                             "at least 1m",
		"--upload-quota=8":                              "at least 64MiB",
		"--step-value-threshold=8":                      "4KiB to 1MiB",
		"--step-value-threshold=2MiB":                   "4KiB to 1MiB",
		"--stream-retention=0s":                         "at least 1s",
		"--stream-origins=https://*.example.com":        "wildcard",
		"--stream-origins=null":                         "scheme://host",
		"--stream-origins=localhost:3000":               "scheme://host",
		"--stream-origins=https://example.com/app":      "without a path",
		"--stream-origins=https://example.com:70000":    "port",
		"--stream-origins=https://bücher.example":       "Punycode",
		"--stream-origins=http://a.test, http://b.test": "requires --http-addr",
	} {
		got := newDesk(t).run("config", "show", "--config", path, flag)
		if name, _, _ := strings.Cut(flag, "="); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, name) || !strings.Contains(got.stderr, says) || strings.Contains(got.stderr, "hunter2") {
			t.Errorf("%s: %+v", flag, got)
		}
	}
}

func TestConfig_HTTPHosts(t *testing.T) {
	d := newDesk(t)
	for _, text := range []string{"[lb.internal, holdfast_n1]", "lb.internal, holdfast_n1"} {
		if got := served(t, d, "--config", writeConfig(t, complete+"http-hosts: "+text+"\n")).HTTPHosts; !slices.Equal(got, []string{"lb.internal", "holdfast_n1"}) {
			t.Errorf("%s gives %q", text, got)
		}
	}
}

func TestConfig_LogMaxAge(t *testing.T) {
	d := newDesk(t)
	if got := served(t, d, "--config", writeConfig(t, complete)).Limits.LogMaxAge; got != 24*time.Hour {
		t.Errorf("by default, the maximum age is %v", got)
	}
	path := writeConfig(t, complete+"log-max-age: 0\n")
	if got := served(t, d, "--config", path).Limits.LogMaxAge; got != 0 {
		t.Errorf("from the file, the maximum age is %v", got)
	}
	d.env["HOLDFAST_LOG_MAX_AGE"] = "1h"
	if got := served(t, d, "--config", path).Limits.LogMaxAge; got != time.Hour {
		t.Errorf("from the environment, the maximum age is %v", got)
	}
}
