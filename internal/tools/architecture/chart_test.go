//go:build slow

package architecture

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// notesTemplate puts the chart's notes into an object, because "helm template" does not print them.
const notesTemplate = `
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  text: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}
`

// renderChart renders the chart with all options, and then the given settings, whose values are JSON.
func renderChart(t *testing.T, settings string) (manifest, stderr string) {
	t.Helper()
	helm := prereqtest.Binary(t, cmp.Or(os.Getenv("HELM"), "helm"))
	// go test notices a change only in files that this process has read.
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(root, "deploy"))); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "helm/holdfast/templates/notes.yaml"), []byte(notesTemplate), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command(helm, "template", "helm/holdfast", "--values", "testdata/all-options.yaml", "--set-json", settings)
	var problems strings.Builder
	command.Dir, command.Stderr = dir, &problems
	output, _ := command.Output() // it is empty after a failure
	return string(output), problems.String()
}

func TestChart_IssuersReachTheNodes(t *testing.T) {
	const pod = "StatefulSet/holdfast.spec.template."
	manifest, _ := renderChart(t, "enabled=true")
	got := parseManifest(t, manifest)
	if file := fmt.Sprint(got["ConfigMap/holdfast-oidc.data.oidc.yaml"]); !strings.HasPrefix(file, "issuers:\n") || !strings.Contains(file, `subject: "0012"`) {
		t.Errorf("the file is %q", file)
	}
	// Without the empty list, the nodes would accept other clients.
	for _, want := range []string{"clients: []", "- realm_access", "combine-kinds: true"} {
		if file := fmt.Sprint(got["ConfigMap/holdfast-oidc.data.oidc.yaml"]); !strings.Contains(file, want) {
			t.Errorf("the file lacks %q: %s", want, file)
		}
	}
	container := pod + "spec.containers.holdfast."
	if got[container+"env.HOLDFAST_OIDC_CONFIG.value"] != fmt.Sprint(got[container+"volumeMounts.oidc.mountPath"], "/oidc.yaml") || got[pod+"spec.volumes.oidc.configMap.name"] != "holdfast-oidc" {
		t.Errorf("the nodes do not get the file:\n%s", manifest)
	}
	issuers := `oidc.issuers=[{"alias":"corp","url":"https://login.example.com","audience":"holdfast","rules":[{"subject":%s,"role":"observer"}]}]`
	changed, _ := renderChart(t, fmt.Sprintf(issuers, `"12"`))
	if checksum := pod + "metadata.annotations.checksum/oidc"; parseManifest(t, changed)[checksum] == got[checksum] {
		t.Error("other rules do not replace the pods")
	}
	// Helm would round a long number.
	if _, stderr := renderChart(t, fmt.Sprintf(issuers, "12")); !strings.Contains(stderr, "subject") {
		t.Errorf("a number as the subject: %q", stderr)
	}
}

func TestChart_OptionsFitTogether(t *testing.T) {
	manifest, stderr := renderChart(t, "networkPolicy.clients=[],enabled=true")
	if manifest == "" {
		t.Fatal(stderr)
	}
	const (
		node     = "StatefulSet/holdfast.spec.template."
		backup   = "CronJob/holdfast-backup.spec.jobTemplate.spec.template."
		archiver = "Deployment/holdfast-archiver.spec.template."
		relay    = "Deployment/holdfast-outbox-shop.spec.template."
		ingress  = "NetworkPolicy/holdfast.spec.ingress."
		label    = "metadata.labels.app"
		peers    = node + "spec.containers.holdfast.env.HOLDFAST_PEERS.value"
		moved    = "holdfast-3.holdfast:7400,holdfast-4.holdfast:7400,holdfast-5.holdfast:7400"
	)
	got := parseManifest(t, manifest)
	for _, test := range []struct {
		rule, path string
		want       any
	}{
		{"the initial members never change", peers, parseManifest(t, readDeployFile(t, "kubernetes.yaml"))[peers]},
		{"nodes take further settings", node + "spec.containers.holdfast.env.HOLDFAST_LOG_MAX_AGE.value", "24h"},
		{"backups follow the pods", backup + "spec.containers.backup.env.HOLDFAST_ADDRS.value", moved},
		{"archivers follow the pods", archiver + "spec.containers.archiver.env.HOLDFAST_ADDRS.value", moved},
		{"archivers are not nodes", archiver + label, "holdfast-archiver"},
		{"nodes are admitted", ingress + "0.from.0.podSelector.matchLabels.app", got[node+label]},
		{"backups are admitted", ingress + "0.from.1.podSelector.matchLabels.app", got[backup+label]},
		{"archivers are admitted", ingress + "0.from.2.podSelector.matchLabels.app", got[archiver+label]},
		{"relays are admitted", ingress + "0.from.3.podSelector.matchLabels.app", got[relay+label]},
		{"relays follow the pods", relay + "spec.containers.relay.env.HOLDFAST_ADDRS.value", moved},
		{"relays have a token", relay + "spec.containers.relay.env.HOLDFAST_TOKEN_FILE.value", "/certs/token"},
		{"each outbox has its secret", relay + "spec.volumes.certs.secret.secretName", "holdfast-outbox-shop"},
		{"each outbox has its pods", "Deployment/holdfast-outbox-shop.spec.selector.matchLabels.outbox", "shop"},
		{"an outbox can be stopped", "Deployment/holdfast-outbox-billing.spec.replicas", 0},
		{"the others keep running", "Deployment/holdfast-outbox-shop.spec.replicas", 2},
		{"no clients does not mean all", ingress + "1.ports.0.port", 8400},
		{"nodes are scraped", "ServiceMonitor/holdfast.spec.selector.matchLabels.app", got["Service/holdfast."+label]},
		{"nodes are scraped once", "Service/holdfast-client." + label, "holdfast-client"},
		{"values go to the claim", node + "spec.containers.holdfast.env.HOLDFAST_VALUE_STORE.value", got[node+"spec.containers.holdfast.volumeMounts.values.mountPath"]},
		{"backups outlive the release", "PersistentVolumeClaim/holdfast-backup.metadata.annotations.helm.sh/resource-policy", "keep"},
	} {
		if value, ok := got[test.path]; !ok || value != test.want {
			t.Errorf("%s: %s is %v, want %v", test.rule, test.path, value, test.want)
		}
	}
}

func TestChart_RejectsMistakes(t *testing.T) {
	for settings, says := range map[string]string{
		`valueStore.url="s3://bucket"`:               "either valueStore.url or valueStore.claim",
		`valueStore.url="/data",valueStore.claim=""`: "s3://", // each node would have its own directory
		`networkPolicy.monitors=[]`:                  "must admit Prometheus",
		`backup.schedule="0 3 * * *"`:                "above 1152h",
		`backup.keep=72`:                             "above 72h",
		`relay.stepGrace="48h"`:                      "relay.stepGrace above 48h",
		`outboxes.shop.stepGrace="1h"`:               "outboxes.shop.stepGrace above 48h",
		`outboxes.mail={}`:                           "databaseSecret",
		`networkPolicy.enable=true`:                  "not allowed",
	} {
		if manifest, stderr := renderChart(t, settings); manifest != "" || !strings.Contains(stderr, says) {
			t.Errorf("%s: got the error %q, want %q", settings, stderr, says)
		}
	}
}

// The shortest grace period is 72h.
func TestChart_RejectsBackupsThatOutliveValues(t *testing.T) {
	for _, test := range []struct {
		schedule string
		keep     int
		// age is that of the oldest backup, or empty if there must be no error.
		age string
	}{
		{"*/5 * * * *", 852, ""},
		{"*/5 * * * *", 864, "72h"},
		{"*/5 * * * *", 865, "73h"},
		{"* * * * *", 4800, "80h"},
		{"*/45 * * * *", 160, "80h"},
		{"08,38 * * * *", 160, "80h"},
		{"2/15 * * * *", 320, "80h"},
		{"0-20/10,20,40 * * * *", 320, "80h"},
		{"*/0 * * * *", 9000, ""},
		{"0 */6 * * *", 11, ""},
		{"0 */6 * * *", 48, "288h"},
		{"30  2,14 ? * *", 6, "72h"},
		{"*/5 9-17 * * *", 324, "72h"},
		{"0 3 * * 1-5", 4, "96h"},
		{"0 3 * * SUN", 1, "168h"},
		{"@hourly", 71, ""},
		{"@daily", 3, "72h"},
		{"@weekly", 2, "336h"},
		{"@monthly", 1, "672h"},
	} {
		manifest, stderr := renderChart(t, fmt.Sprintf("backup.schedule=%q,backup.keep=%d", test.schedule, test.keep))
		if (manifest == "") != (test.age != "") {
			t.Errorf("%+v: got the error %q", test, stderr)
			continue
		}
		for _, setting := range []string{"valueStore.grace", "relay.stepGrace"} {
			if test.age != "" && !strings.Contains(stderr, "raise "+setting+" above "+test.age) {
				t.Errorf("%+v: the error is wrong about %s: %s", test, setting, stderr)
			}
		}
	}
}

// A rollout of parallel pods may stop a healthy one while another is down.
func TestChart_AdvisesACheckBeforeEveryChange(t *testing.T) {
	const check = "holdfast cluster check"
	manifest, stderr := renderChart(t, "enabled=true")
	if manifest == "" {
		t.Fatal(stderr)
	}
	documents := readTree(t, ".md")
	guide := documents["docs/operations/kubernetes.md"]
	notes := parseManifest(t, manifest)["ConfigMap/notes.data.text"].(string)
	for name, text := range map[string]string{
		"the notes": notes, "the manifest": readDeployFile(t, "kubernetes.yaml"), "the page on upgrades": documents["docs/operations/upgrades.md"],
	} {
		if !strings.Contains(text, check) {
			t.Errorf("no %q in %s", check, name)
		}
	}
	if !strings.Contains(guide, check+" && helm upgrade") {
		t.Error("the guide does not make an upgrade depend on the check")
	}
	for _, link := range regexp.MustCompile(`kubernetes\.md#(\S+)`).FindAllStringSubmatch(notes, -1) {
		if !anchors(guide)[link[1]] {
			t.Errorf("the notes link to %s, which does not exist", link[0])
		}
	}
}
