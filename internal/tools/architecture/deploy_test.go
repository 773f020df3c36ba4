//go:build slow

package architecture

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	largevalues "github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

func readDeployFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "deploy", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// manifestFields has the scalars of a manifest under paths like Service/holdfast.spec.ports.grpc.port.
// A list item goes by its name, or else by its index.
type manifestFields map[string]any

func parseManifest(t *testing.T, text string) manifestFields {
	t.Helper()
	fields := manifestFields{}
	for documents := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object map[string]any
		if err := documents.Decode(&object); errors.Is(err, io.EOF) {
			return fields
		} else if err != nil {
			t.Fatal(err)
		}
		fields.add(fmt.Sprint(object["kind"], "/", object["metadata"].(map[string]any)["name"]), object)
	}
}

func (f manifestFields) add(path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for key, field := range value {
			f.add(path+"."+key, field)
		}
	case []any:
		for i, item := range value {
			var key any = i
			if object, _ := item.(map[string]any); object["name"] != nil {
				key = object["name"]
			}
			f.add(fmt.Sprint(path, ".", key), item)
		}
	default:
		f[path] = value
	}
}

func TestManifest_AppliesOverTheRelease(t *testing.T) {
	text, err := exec.Command("git", "show", release.Newest().Commit+":deploy/kubernetes.yaml").Output()
	if err != nil {
		prereqtest.Missing(t, release.ErrNoHistory)
	}
	released, current := parseManifest(t, string(text)), parseManifest(t, readDeployFile(t, "kubernetes.yaml"))
	for path, want := range released {
		if current[path] != want {
			t.Errorf("%s is %v, but was released as %v", path, current[path], want)
		}
	}
	// Kubernetes rejects an addition to these, or it would deselect the running pods.
	fixed := regexp.MustCompile(`\.spec\.(selector|volumeClaimTemplates)\.|^PersistentVolumeClaim/.*\.spec\.`)
	for path := range current {
		if released[path] == nil && fixed.MatchString(path) {
			t.Errorf("%s cannot be added to an existing cluster", path)
		}
	}
}

func TestValueGrace_CoversShippedBackups(t *testing.T) {
	hours := func(file, setting string) time.Duration {
		match := regexp.MustCompile(`(?m)^[^#\n]*` + setting).FindStringSubmatch(readDeployFile(t, file))
		if match == nil {
			t.Fatalf("%s lacks %s", file, setting)
		}
		period, err := time.ParseDuration(match[1] + "h")
		if err != nil {
			t.Fatal(err)
		}
		return period
	}
	for nodes, hourlyBackups := range map[string]string{"holdfast.yaml": "holdfast-backup.service", "kubernetes.yaml": "kubernetes.yaml"} {
		grace, oldest := hours(nodes, `(?i:value.grace)\D+(\d+)h`), hours(hourlyBackups, `--keep\D+(\d+)`)
		if grace < oldest+24*time.Hour {
			t.Errorf("%s keeps values for %v, but backups get %v old, and older by a day of failed runs", nodes, grace, oldest)
		}
		if largevalues.DefaultGrace != grace {
			t.Errorf("%s keeps values for %v, but the default is %v", nodes, grace, largevalues.DefaultGrace)
		}
	}
}
