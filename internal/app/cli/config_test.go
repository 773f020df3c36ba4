package cli

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/nodecmd"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
)

// complete is a file with everything that a node cannot do without.
const complete = "id: n1\ndata-dir: d\naddr: 127.0.0.1:7501\npeers:\n  n1: 127.0.0.1:7501\n  n2: 127.0.0.1:7502\n"

func writeConfig(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "holdfast.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// served returns the configuration that serve starts a node with.
func served(t *testing.T, d *desk, args ...string) node.Config {
	t.Helper()
	var started node.Config
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	d.ctx = ctx
	d.startNode = func(_ context.Context, config node.Config) (nodecmd.RunningNode, error) {
		started = config
		stop()
		return nil, context.Canceled
	}
	if got := d.run(append([]string{"serve"}, args...)...); got.code != cmdline.ExitOK {
		t.Fatalf("exit code %d: %s", got.code, got.stderr)
	}
	return started
}

func TestConfig_Precedence(t *testing.T) {
	path := writeConfig(t, complete+"http-addr: 127.0.0.1:1\nheartbeat-timeout: 1s\nelection-timeout: 7s\nsnapshot-entries: 11\nsnapshot-bytes: 64MiB\n")
	d := newDesk(t)
	d.env = map[string]string{"HOLDFAST_CONFIG": path, "HOLDFAST_HTTP_ADDR": "127.0.0.1:2", "HOLDFAST_HEARTBEAT_TIMEOUT": "2s", "HOLDFAST_LOG_FORMAT": "json"}
	flags := []string{"--heartbeat-timeout", "3s", "--append-limit", "8s"}
	got := served(t, d, flags...)
	want := cluster.Timing{Heartbeat: 3 * time.Second, Election: 7 * time.Second, LeaderLease: 500 * time.Millisecond}
	got.Timing.FastElections = nil // see TestConfig_FastElections
	if got.Timing != want || got.HTTPAddr != "127.0.0.1:2" || got.SnapshotEntries != 11 || got.Limits != (cluster.Limits{Append: 8 * time.Second, LogBytes: 64 << 20, LogMaxAge: 24 * time.Hour}) {
		t.Errorf("the node has %+v", got)
	}
	if got.ID != "n1" || len(got.Peers) != 2 || got.Peers[1] != (node.Peer{ID: "n2", Addr: "127.0.0.1:7502"}) {
		t.Errorf("the node has %+v", got)
	}

	d = newDesk(t)
	d.env = map[string]string{"HOLDFAST_CONFIG": path, "HOLDFAST_HTTP_ADDR": "127.0.0.1:2", "HOLDFAST_HEARTBEAT_TIMEOUT": "2s", "HOLDFAST_LOG_FORMAT": "json"}
	shown := make(map[string]config.Setting)
	for _, s := range decode[config.Effective](t, d.must(append([]string{"config", "show", "--output", "json"}, flags...)...)).Settings {
		shown[s.Name] = s
	}
	for _, want := range []config.Setting{
		{Name: "id", Value: "n1", Source: "file", From: path + ":1"},
		{Name: "peers", Value: "n1=127.0.0.1:7501,n2=127.0.0.1:7502", Source: "file", From: path + ":4"},
		{Name: "http-addr", Value: "127.0.0.1:2", Source: "environment", From: "HOLDFAST_HTTP_ADDR"},
		{Name: "heartbeat-timeout", Value: "3s", Source: "flag"},
		{Name: "election-timeout", Value: "7s", Source: "file", From: path + ":9"},
		{Name: "leader-lease-timeout", Value: "500ms", Source: "default"},
		{Name: "fast-elections", Value: false, Source: "default"},
		{Name: "snapshot-entries", Value: 11.0, Source: "file", From: path + ":10"},
		{Name: "snapshot-bytes", Value: "64MiB", Source: "file", From: path + ":11"},
		{Name: "insecure", Value: false, Source: "default"},
		{Name: "log-level", Value: "info", Source: "default"},
		{Name: "log-format", Value: "json", Source: "environment", From: "HOLDFAST_LOG_FORMAT"},
	} {
		if shown[want.Name] != want {
			t.Errorf("%s is shown as %+v, not %+v", want.Name, shown[want.Name], want)
		}
	}
	text := d.must(append([]string{"config", "show"}, flags...)...)
	for _, want := range []string{`heartbeat-timeout +3s +flag\n`, `http-addr +127\.0\.0\.1:2 +environment HOLDFAST_HTTP_ADDR\n`, `append-limit +8s +flag\n`, `id +n1 +file .*holdfast\.yaml:1\n`} {
		if !regexp.MustCompile(want).MatchString(text) {
			t.Errorf("the text lacks %s:\n%s", want, text)
		}
	}
}

// TestConfig_ValueSyntax: templates put all of them in quotes.
func TestConfig_ValueSyntax(t *testing.T) {
	path := writeConfig(t, "id: 1\ndata-dir: d\naddr: 127.0.0.1:7501\npeers: [\"1=127.0.0.1:7501\"]\nhttp-addr: 127.0.0.1:1\npprof: \"true\"\nsnapshot-entries: \"65536\"\nstate-quota: 4 Gi\n")
	if got := served(t, newDesk(t), "--config", path); got.ID != "1" || len(got.Peers) != 1 || got.Profiles == nil || got.SnapshotEntries != 65536 || got.Limits.StateBytes != 4<<30 {
		t.Errorf("the node has %+v", got)
	}
}

// TestConfigShow_ListsEverySetting keeps the list of settings and the flags of serve the
// same, and every setting a key of the file.
func TestConfigShow_ListsEverySetting(t *testing.T) {
	root := Commands()
	cmd, _, err := root.Find([]string{"serve"})
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.ParseFlags(nil); err != nil { // merges the global flags in
		t.Fatal(err)
	}
	keys := config.FileKeys(cmd.Flags())
	if sorted := slices.Sorted(slices.Values(config.Names())); !slices.Equal(keys, sorted) {
		t.Errorf("keys of the file  %v\nsettings that are shown %v", keys, sorted)
	}
	for _, name := range config.Names() {
		if flag := cmd.Flags().Lookup(name); config.Variable(flag) == "" {
			t.Errorf("--%s has no variable", name)
		}
	}
}

// settingRow is a setting in docs/reference/configuration.md: flag, variable, default.
var settingRow = regexp.MustCompile("(?m)^\\| `--([a-z-]+)` \\| `(HOLDFAST_[A-Z_]+)` \\| ([^|]*) \\| [^|]+ \\|$")

func TestConfig_EverySettingIsDocumented(t *testing.T) {
	text, err := os.ReadFile("../../../docs/reference/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	cmd, _, err := Commands().Find([]string{"serve"})
	if err == nil {
		err = cmd.ParseFlags(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	want := append([]string{"config"}, config.Names()...)
	var listed []string
	for _, row := range settingRow.FindAllStringSubmatch(string(text), -1) {
		listed = append(listed, row[1])
		flag := cmd.Flags().Lookup(row[1])
		if flag == nil || row[2] != config.Variable(flag) {
			t.Errorf("it gives --%s the variable %s", row[1], row[2])
			continue
		}
		byDefault := flag.DefValue
		if flag.Name == "log-level" {
			byDefault = "info"
		}
		if flag.Value.Type() == "duration" {
			byDefault = strings.Replace(byDefault, "h0m0s", "h", 1)
		}
		if flag.Value.Type() == cmdline.KindBytes {
			byDefault = flag.Value.String()
		}
		// The text may group digits, and says "on" or "off" for booleans.
		shown := strings.NewReplacer("`", "", ",", "", "off", "false").Replace(row[3])
		if shown == "on" {
			shown = "true"
		}
		if shown != "required" && shown != byDefault && !(shown == "none" && byDefault == "") {
			t.Errorf("it gives --%s the default %s, it is %q", row[1], row[3], byDefault)
		}
	}
	if !slices.Equal(listed, want) {
		t.Errorf("it lists      %v\nand there are %v", listed, want)
	}
}

func TestConfig_RejectsInvalidFiles(t *testing.T) {
	for _, test := range []struct {
		name, content string
		says          []string
	}{
		{"for an unknown key", complete + "heartbeet-timeout: 1s\n", []string{":7", "heartbeet-timeout", "heartbeat-timeout, hold-format"}},
		{"for a flag that is no setting", complete + "timeout: 1s\n", []string{":7", "key timeout", "valid keys are"}},
		{"for naming a file itself", complete + "config: x\n", []string{":7", "key config"}},
		{"for a number as a duration", complete + "heartbeat-timeout: 1000\n", []string{":7", "heartbeat-timeout", `"1000" is not a duration: write 1000s, or 1000ms`}},
		{"for days", complete + "snapshot-interval: 1d\n", []string{":7", "snapshot-interval", "write 24h"}},
		{"for a duration with a blank", complete + "snapshot-interval: 30 S\n", []string{":7", "snapshot-interval", "write 30s"}},
		{"for bytes without their unit", complete + "state-quota: 4\n", []string{":7", "state-quota", "4GiB"}},
		{"for a text as a number", complete + "snapshot-entries: many\n", []string{"snapshot-entries", "not a whole number"}},
		{"for a fraction as a number", complete + "snapshot-entries: 1.5\n", []string{"snapshot-entries", "not a whole number"}},
		{"for a negative number", complete + "trailing-logs: -1\n", []string{"trailing-logs", "must not be negative"}},
		{"for an unknown unit", complete + "snapshot-bytes: 1 parsec\n", []string{"snapshot-bytes", "256MiB"}},
		{"for too many bytes", complete + "snapshot-bytes: 18446744073709551615GiB\n", []string{"snapshot-bytes"}},
		{"for a text as a boolean", complete + "pprof: yes\n", []string{"pprof", "neither true nor false"}},
		{"for a key without a value", complete + "http-addr:\n", []string{"http-addr", "no value"}},
		{"for a list", complete + "data-dir: [a]\n", []string{"data-dir"}},
		{"for peers in a list", strings.Replace(complete, "\n  n1: 127.0.0.1:7501\n  n2: 127.0.0.1:7502", " [n1]", 1), []string{"key peers", "id=host:port"}},
		{"for a peer without an address", strings.Replace(complete, "n2: 127.0.0.1:7502", "n2:", 1), []string{"key peers", "n1: 10.0.0.1:7400"}},
		{"for a key twice", complete + "id: n2\n", []string{":7", "key id", "already set on line 1"}},
		{"for two documents", complete + "---\nid: n2\n", []string{"more than one YAML document"}},
		{"for nothing", "", []string{"empty", "valid keys are"}},
		{"for a list of settings", "- id: n1\n", []string{"must be a mapping"}},
		{"for no YAML", "id: [\n", []string{"invalid YAML"}},
		{"for a tab", complete + "\tpprof: true\n", []string{":7", "tab"}},
		{"for a value that serve refuses", complete + "leader-lease-timeout: 2s\n", []string{":7", "key leader-lease-timeout", "longer than --heartbeat-timeout 1s"}},
		{"for a level that there is not", complete + "log-level: loud\n", []string{":7", "key log-level", "must be debug"}},
		{"for an address that all can reach", strings.Replace(complete, "addr: 127.0.0.1:7501", "addr: 0.0.0.0:7501", 1), []string{":3", "key addr", "without TLS"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := writeConfig(t, test.content)
			for _, command := range [][]string{{"serve"}, {"config", "show"}} {
				got := newDesk(t).run(append(command, "--config", path)...)
				if got.code != cmdline.ExitUsage || got.stdout != "" {
					t.Errorf("%v: exit code %d, stdout %q, stderr %q", command, got.code, got.stdout, got.stderr)
				}
				for _, part := range append(test.says, path) {
					if !strings.Contains(got.stderr, part) {
						t.Errorf("%v: stderr %q does not say %q", command, got.stderr, part)
					}
				}
			}
		})
	}
	t.Run("for a certificate that is not there", func(t *testing.T) {
		path := writeConfig(t, complete+"tls-cert: n1.pem\ntls-key: n1-key.pem\ntls-ca: ~/ca.pem\n")
		if got := newDesk(t).run("serve", "--config", path); got.code != cmdline.ExitError || !strings.Contains(got.stderr, ":9: key tls-ca: open ~/ca.pem") || !strings.Contains(got.stderr, "write the whole path") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
	t.Run("that are not there", func(t *testing.T) {
		// It may be mounted a moment later.
		if got := newDesk(t).run("serve", "--config", "not-there.yaml"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "not-there.yaml") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
}

// TestConfig_RejectsInvalidTunables looks at numbers that no node is started with.
func TestConfig_RejectsInvalidTunables(t *testing.T) {
	for _, test := range []struct{ args, says string }{
		{"--heartbeat-timeout 2s", "--election-timeout 1s is shorter than --heartbeat-timeout 2s"},
		{"--leader-lease-timeout 1100ms", "--leader-lease-timeout 1.1s is longer than --heartbeat-timeout 1s"},
		{"--leader-lease-timeout 0s", "too short"},
		{"--heartbeat-timeout -1s", "too short"},
		{"--snapshot-interval 1ms", "too short"},
		{"--append-limit 900ms", "shorter than --heartbeat-timeout"},
		{"--snapshot-entries 0", "at least 1"},
		{"--snapshot-bytes 0", "at least 1"},
		{"--snapshot-bytes 1TB", "write 1TiB"},
		{"--snapshot-bytes 1.5GiB", "write 1536MiB"},
		{"--tls-cert n1.pem", "missing --tls-ca and --tls-key"},
		{"--trailing-logs 0", "at least 1"},
		{"--trailing-bytes 0", "at least 1"},
		{"--http-hosts *.internal", "without a scheme, port or wildcard"},
		{"--http-hosts lb.internal:8400", "without a scheme, port or wildcard"},
		{"--log-max-age 59s", "at least 1m"},
		{"--log-max-age -1h", "at least 1m"},
		{"--pprof", "--http-addr"},
		{"--data-dir=~/n1", "use the full path"},
	} {
		t.Run(test.args, func(t *testing.T) {
			d := newDesk(t)
			maps.Copy(d.env, serveEnv())
			got := d.run(append([]string{"serve"}, strings.Fields(test.args)...)...)
			if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, test.says) {
				t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
			}
		})
	}
	t.Run("a variable is named", func(t *testing.T) {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		d.env["HOLDFAST_LEADER_LEASE_TIMEOUT"] = "9s"
		if got := d.run("serve"); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "HOLDFAST_LEADER_LEASE_TIMEOUT: --leader-lease-timeout 9s is longer") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
}

// TestConfig_Defaults checks that the defaults of the flags
// pass their own checks, and are what a node without flags would run with.
func TestConfig_Defaults(t *testing.T) {
	d := newDesk(t)
	maps.Copy(d.env, serveEnv())
	got, want := served(t, d), cluster.Defaults()
	want.Timing.Commit = 0         // there is no flag for it
	got.Timing.FastElections = nil // see TestConfig_FastElections
	// These stay unset, so that the node scales them with its state.
	want.SnapshotEntries, want.TrailingLogs, want.Limits.LogBytes, want.Limits.TrailingBytes = 0, 0, 0, 0
	if got.Timing != want.Timing || got.SnapshotEntries != want.SnapshotEntries || got.SnapshotInterval != want.SnapshotInterval ||
		got.TrailingLogs != want.TrailingLogs || got.Limits.Append != want.Limits.Append || got.Limits.LogBytes != want.Limits.LogBytes || got.Limits.TrailingBytes != want.Limits.TrailingBytes {
		t.Errorf("serve starts with %+v, the defaults are %+v", got, want)
	}
}

func TestConfig_FastElections(t *testing.T) {
	for _, test := range []struct {
		timeout, given string
		want           bool
	}{
		{"1s", "", true}, {"500ms", "", true}, {"2s", "", false}, {"2s", "true", true}, {"1s", "false", false},
	} {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		d.env["HOLDFAST_HEARTBEAT_TIMEOUT"], d.env["HOLDFAST_ELECTION_TIMEOUT"] = test.timeout, test.timeout
		d.env["HOLDFAST_FAST_ELECTIONS"] = test.given
		if got := *served(t, d).Timing.FastElections; got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func TestConfig_CompactionSetToItsDefaultsIsExplicit(t *testing.T) {
	d := newDesk(t)
	d.env = map[string]string{"HOLDFAST_CONFIG": writeConfig(t, complete+"snapshot-bytes: 256MiB\n"), "HOLDFAST_TRAILING_BYTES": "1GiB"}
	got := served(t, d, "--snapshot-entries", "65536", "--trailing-logs", "131072")
	if got.SnapshotEntries != 65536 || got.TrailingLogs != 131072 || got.Limits.LogBytes != 256<<20 || got.Limits.TrailingBytes != 1<<30 {
		t.Errorf("the node has %+v", got)
	}
}

func TestLogFormat_JSON(t *testing.T) {
	for _, test := range []struct {
		format string
		isJSON bool
	}{{"json", true}, {"text", false}} {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		d.startNode = func(_ context.Context, config node.Config) (nodecmd.RunningNode, error) {
			config.Log.Logger().Warn("hello", "n", 1)
			return nil, os.ErrPermission
		}
		got := d.run("serve", "--log-format", test.format)
		line, _, _ := strings.Cut(got.stderr, "\n")
		var object struct {
			Msg string
			N   int
		}
		isJSON := json.Unmarshal([]byte(line), &object) == nil
		if isJSON != test.isJSON || isJSON && (object.Msg != "hello" || object.N != 1) || !strings.Contains(line, "hello") {
			t.Errorf("--log-format %s wrote %q", test.format, line)
		}
	}
}

// TestDev_NoLeadershipTransferOnShutdown looks at how the nodes of dev are started: they end
// together.
func TestDev_NoLeadershipTransferOnShutdown(t *testing.T) {
	d := newDesk(t)
	handover := 0
	d.startNode = func(_ context.Context, config node.Config) (nodecmd.RunningNode, error) {
		if !config.NoHandover {
			handover++
		}
		return nil, os.ErrPermission
	}
	d.run("dev", "--base-port", "9321")
	if handover > 0 {
		t.Errorf("%d nodes would hand their leadership over", handover)
	}
}

func TestReference_ListsEveryCommand(t *testing.T) {
	text, err := os.ReadFile("../../../docs/reference/cli.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(text), "\n## Commands\n")
	if !found {
		t.Fatal("there is no table of commands")
	}
	table, _, _ = strings.Cut(table, "## Global flags\n\n")
	rows := map[string]string{}
	for _, row := range strings.Split(table, "\n") {
		cells := strings.Split(row, "|")
		if len(cells) > 2 {
			rows[strings.TrimSpace(cells[1])] = cells[2]
		}
	}
	for _, noun := range Commands().Commands() {
		row, listed := rows["`"+noun.Name()+"`"]
		if !listed {
			t.Errorf("docs/reference/cli.md does not list %s", noun.Name())
		}
		var walk func(cmd *cobra.Command, words string)
		walk = func(cmd *cobra.Command, words string) {
			for _, verb := range cmd.Commands() {
				walk(verb, strings.TrimSpace(words+" "+verb.Name()))
			}
			if words != "" && !cmd.Hidden && !cmd.HasSubCommands() && !strings.Contains(row, words+"`") {
				t.Errorf("docs/reference/cli.md does not list %s %s", noun.Name(), words)
			}
		}
		walk(noun, "")
	}
}
