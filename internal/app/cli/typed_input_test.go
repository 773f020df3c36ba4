package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestFlags_IntegersAreDecimal(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			if !regexp.MustCompile(`^u?int\d*$`).MatchString(flag.Value.Type()) {
				return
			}
			for text, want := range map[string]string{"010": "10", "09": "9", "00": "0", "0x10": "16", "1_0": "10"} {
				if err := flag.Value.Set(text); err != nil || flag.Value.String() != want && flag.Value.String() != text {
					t.Errorf("%s --%s %s is %s, %v", cmd.CommandPath(), flag.Name, text, flag.Value, err)
				}
			}
		})
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	walk(Commands())
}

func TestSettings_ToleratedSpellings(t *testing.T) {
	path := writeConfig(t, "id: n1\ndata-dir: d\naddr: &own LocalHost:7501\npeers:\n  - n1: *own\n  - n2=localhost:7502\nmax-connections: 010000\n")
	d := newDesk(t)
	d.env = map[string]string{"HOLDFAST_MAX_CALLS": "0100\r", "HOLDFAST_APPEND_LIMIT": "8s ", "HOLDFAST_LOG_LEVEL": "warn\r"}
	got := served(t, d, "--config", path)
	if got.ClientLimits.Connections != 10000 || got.ClientLimits.Calls != 100 || got.Limits.Append != 8*time.Second || len(got.Peers) != 2 || got.Peers[0].Addr != "LocalHost:7501" {
		t.Errorf("the node has %+v", got)
	}
	got = served(t, newDesk(t), "--id=n4", "--data-dir=d", "--addr=127.0.0.1:7501", "--join", "--advertise-addr", " n4:7400\r")
	if got.Advertise != "n4:7400" {
		t.Errorf("the node advertises %q", got.Advertise)
	}
}

func TestSettings_TypoIsRejectedWithCause(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, test := range []struct{ line, says string }{
		{"data-dir: ${STATE}/n1", `:1: key data-dir: --data-dir "${STATE}/n1": ${STATE} is not expanded`},
		{"data-dir: “d”", "quotation marks"},
		{`data-dir: ""`, "--data-dir is empty"},
		{`id: ""`, "--id is empty"},
		{"id: $HOSTNAME", ":1: key id: --id \"$HOSTNAME\": $HOSTNAME is not expanded"},
		{"addr: ${IP}:7501", "${IP} is not expanded"},
		{"addr: localhoſt:7501", "reachable from other machines"},
		{"addr: 127.0.0.1:75O1", `the port "75O1"`},
		{"advertise-addr: n1:313700", "65535"},
		{"peers: n1=010.0.0.1:7501", "leading zeros"},
		{"peers: n1=host:7501,n2=Host:7501", "n1 has the same address"},
		{"max-calls: 20,000", "digits only"},
		{"max-calls: 5000000000", "out of range"},
		{"http-addr: [::1]:8400", ":1: put an IPv6 address in quotes"},
		{"pprof:\u00a0true", ":1: line contains a no-break space"},
		{"pprof=true", ":1: expected a colon and a space"},
		{"```yaml", ":1: remove the Markdown"},
		{"# M\xfcller", "line 1: the text is not UTF-8"},
	} {
		content := test.line + "\n"
		for _, line := range []string{"id: n1\n", "data-dir: d\n", "addr: 127.0.0.1:7501\n", "join: true\n"} {
			if key, _, _ := strings.Cut(line, " "); !strings.HasPrefix(test.line, key) {
				content += line
			}
		}
		if got := newDesk(t).run("config", "show", "--config", writeConfig(t, content)); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, test.says) {
			t.Errorf("%s: exit code %d, stderr %q", test.line, got.code, got.stderr)
		}
	}
}

func TestJSONInput_FileEncodings(t *testing.T) {
	path := filepath.Join(t.TempDir(), "input.json")
	read := func(content, source string) (string, error) {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		value, err := cmdline.ReadValue(strings.NewReader(content), registry.MaxJSONBytes, "--input", source)
		return string(value), err
	}
	for _, source := range []string{"-", "@" + path} {
		for _, content := range []string{"\ufeff[1]\r\n", "\xff\xfe[\x001\x00]\x00"} {
			if value, err := read(content, source); value != "[1]" {
				t.Errorf("%q from %s: %q, %v", content, source, value, err)
			}
		}
	}
	large := strings.Repeat("1", 3_000_000)
	for _, test := range []struct {
		content, source, says string
		code                  registry.Code
	}{
		{large, "@" + path, "is 3000000 bytes, over the limit of 1048576", registry.CodeTooLarge},
		{large, "-", "stdin is larger than the limit of 1048576 bytes", registry.CodeTooLarge},
		{"{“a”: 1}", "-", "straight quotes", registry.CodeInvalidArgument},
		{"", "@~/missing.json", "~ is not expanded", registry.CodeInvalidArgument},
	} {
		if _, err := read(test.content, test.source); registry.CodeOf(err) != test.code || !strings.Contains(err.Error(), test.says) {
			t.Errorf("got %v, want %q", err, test.says)
		}
	}
}

func TestFlags_NegativeDurationIsRejected(t *testing.T) {
	if got := newDesk(t).run("job", "list", "--registered-within", "-1h"); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "--registered-within") {
		t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
	}
}

func TestCertInit_HostsAreCaseInsensitive(t *testing.T) {
	dir := t.TempDir()
	d := newDesk(t)
	d.must("cert", "init", "--dir", dir, "--nodes", "n1 = LocalHost,n2=Node2")
	d.must("cert", "init", "--dir", dir, "--nodes", "n1=127.0.0.1,n2=NODE2")
	if got := d.run("cert", "init", "--dir", dir, "--nodes", "n3=${HOST}"); got.code != cmdline.ExitUsage {
		t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
	}
}

func TestHealth_ParsesAddressLikeServe(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer node.Close()
	d := newDesk(t)
	d.env["HOLDFAST_HTTP_ADDR"] = node.URL + "/\r"
	d.must("health")
}
