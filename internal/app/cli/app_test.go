package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestGlobalFlags(t *testing.T) {
	for _, test := range []struct {
		name string
		env  map[string]string
		args string
	}{
		{"before the verb", nil, "--addrs a:1,b:2 --timeout 3s --output json process get p"},
		{"between noun and verb", nil, "process --addrs a:1,b:2 --timeout=3s --output=json get p"},
		{"after the verb", nil, "process get p --addrs a:1,b:2 --timeout 3s --output json"},
		{"from the environment", map[string]string{"HOLDFAST_ADDRS": "a:1,b:2", "HOLDFAST_TIMEOUT": "3s", "HOLDFAST_OUTPUT": "json"}, "process get p"},
		{"with blanks in lists, as people write them", map[string]string{"HOLDFAST_ADDRS": " a:1,\n b:2, ", "HOLDFAST_TIMEOUT": "3s", "HOLDFAST_OUTPUT": "json"}, "process get p"},
		{"a flag wins over the environment", map[string]string{"HOLDFAST_ADDRS": "c:3", "HOLDFAST_TIMEOUT": "9s", "HOLDFAST_OUTPUT": "text"},
			"process get p --addrs a:1,b:2 --timeout 3s --output json"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := newDesk(t)
			d.register("p")
			d.env = test.env
			record := decode[registry.ProcessRecord](t, d.must(strings.Fields(test.args)...))
			if record.ID != "p" {
				t.Errorf("got the record of %q", record.ID)
			}
			if !slices.Equal(d.dialed, []string{"a:1", "b:2"}) || d.timeout != 3*time.Second {
				t.Errorf("the client was opened for %v with %v", d.dialed, d.timeout)
			}
		})
	}
	t.Run("defaults are the development cluster and ten seconds", func(t *testing.T) {
		d := newDesk(t)
		d.env["HOLDFAST_ADDRS"] = ""
		d.run("process", "list")
		if !slices.Equal(d.dialed, remote.DefaultAddrs) || d.timeout != 10*time.Second {
			t.Errorf("the client was opened for %v with %v", d.dialed, d.timeout)
		}
	})
}

func TestExitCode_UsageError(t *testing.T) {
	slowtest.Mark(t)
	register := "process register --id q --disposition rerunnable --input "
	for _, test := range []struct{ args, says string }{
		{"nonsense", "nonsense"},
		{"process", "needs a command"},
		{"process nonsense", "nonsense"},
		{"process get", "process id"},
		{"process get a b", "2 arguments"},
		{"process lst --status any", `unknown command "lst"`},
		{"process list --state any", "did you mean --status?"},
		{"process list --limit", "--limit needs a value"},
		{"process list --limit ten", `"ten" is not a whole number`},
		{"process list --timeout 30sec", "write 30s"},
		{"process list --timeout 2weeks", "write 336h"},
		{"process register", "needs --disposition, --id and --input: holdfast process register --id ID"},
		{"process get p --nonsense", "--nonsense"},
		{"process list --status odd", "--status"},
		{"process list --status=", "--status"},
		{"process list --limit -1", "--limit"},
		{"process list --output yaml", "--output"},
		{"process list --timeout 0s", "--timeout"},
		{"process list --timeout soon", "timeout"},
		{"process list --addrs ,", "--addrs"},
		{"process list --addrs=", "--addrs"},
		{"token create --name n --role app --kinds ,", "--kinds"},
		{"token create --name n --role submitter --kinds=", "--kinds"},
		{"token create --name n --role app --kinds=", "--kinds"},
		{"token create --name n --role app --kind-prefixes=", "--kind-prefixes"},
		{"token create --name n --role app --outbox=", "--outbox"},
		{"process list --log-level loud", "--log-level"},
		{"process list --log-format xml", "--log-format"},
		{"process register --id q --disposition rerunnable", "input"},
		{"process register --id q --disposition odd --input {}", "--disposition"},
		{register + `{"type":"external"} --fencing odd`, "--fencing"},
		{register + `{"type":"external"} --wake-target-frame f`, "--wake-target"},
		{register + `{"type":"odd"}`, "one of tool_call, engine, session_turn, external"},
		{register + `{"type":"external",}`, "trailing comma before '}' at line 1, column 20"},
		{register + `{type:"external"}`, "double quotes"},
		{register + `{"type":"external"} --policy {"max_failure":3}`, `max_failure: unknown field`},
		{register + `{`, "--input"},
		{register + `@does-not-exist.json`, "does-not-exist.json"},
		{register + `{"type":"external"} --event-type {"payload_schema":{}}`, "--event-type"},
		{register + `- --event-type -`, "stdin"},
		{`process complete p --result {"type":"odd"}`, "--result"},
		{"process complete p --result -", "--result"},
		{`process complete p --result {"type":"success","value":1} --lease-token t`, "--lease-token and --fencing-token must be given together"},
		{"process started p --owner o", "incarnation"},
		{"event append p --type progress --payload 1 --fencing-token 1", "lease-token"},
		{"event append p --type progress --payload 1 --lease-token t --fencing-token -1", "fencing-token"},
		{"event append p --type progress --payload {", "--payload"},
		{"lease claim p --owner o", "ttl"},
		{"lease claim p --owner o --ttl 0s", "--ttl"},
		{"lease claim p --owner o --ttl 25h", "--ttl"},
		{"lease renew p --owner o --incarnation i --ttl 1s --lease-token t", "fencing-token"},
		{"lease claim p --owner o --ttl 1s --pid 0", "--pid"},
		{"lease claim p --owner o --ttl 1s --pid 4294967295", "--pid"},
		{"lease reclaim p --owner o --ttl 1s", "pid"},
		{"lease release p", "one of --lease-token and --force"},
		{"lease release p --lease-token t --force", "mutually exclusive"},
		{"lease release p --lease-token t --retry-after -1s", "--retry-after"},
		{"lease release p --lease-token t --retry-after 8785h", "--retry-after"},
		{"lease next", "owner"},
		{"lease next p --owner o", "p"},
		{"lease next --owner o --limit 0", "--limit"},
		{"lease next --owner o --limit 101", "--limit"},
		{"lease next --owner o --ttl 0s", "--ttl"},
		{"lease next --owner o --wait 61s", "--wait"},
		{"lease next --owner o --wait -1s", "--wait"},
		{"lease next --owner o --pid 0", "--pid"},
		{"lease next --owner o" + strings.Repeat(" --kind k", registry.MaxClaimKinds+1), "--kind"},
		{"lease check p", "fencing-token"},
		{"lease hold", "process id"},
		{"lease hold -- true", "process id"},
		{"lease hold p", "two dashes"},
		{"lease hold p true", "two dashes"},
		{"lease hold p q -- true", "one process id"},
		{"lease hold p --ttl 0s -- true", "--ttl"},
		{"lease hold p --ttl 1s --grace 501ms -- true", "--grace"},
		{"lease hold p --grace=-1s -- true", "--grace"},
		{"job submit", "needs the kind"},
		{`job submit {"a":1}`, "is not a kind"},
		{"job submit k 1 2", "single quotes"},
		{"job submit k hello", `'"hello"'`},
		{"job submit k {a:b}", "single quotes around"},
		{"job submit k -1.5", "-- -1.5"},
		{"job submit k --id=", "id"},
		{"job submit k --priority 10", "priority"},
		{"job submit k --not-before tomorrow", "RFC 3339"},
		{"job submit k --after 1s --not-before 2030-01-01T00:00:00Z", "mutually exclusive"},
		{"job submit k --unique u --debounce d --debounce-period 1s", "both"},
		{"job submit k 1 --jobs -", "its own input"},
		{"job submit --jobs - --id a", "mutually exclusive"},
		{"job submit --jobs missing.jsonl", "missing.jsonl"},
		{"job signal p", "the name"},
		{`job signal p {"a":1}`, "not the name"},
		{"job signal p approve yes", `'"yes"'`},
		{"job answer p", "the value"},
		{"job answer p 1 --question q --number 1", "mutually exclusive"},
		{"worker run -- cat", "needs the kind"},
		{"worker run k cat", "two dashes"},
		{"worker run k l -- cat", "one kind"},
		{"worker run k --concurrency 0 -- cat", "--concurrency"},
		{"worker run k --ttl 1ms -- cat", "--ttl"},
		{"worker run k --grace 10s -- cat", "--grace"},
		{"worker run k --drain-timeout=-1s -- cat", "--drain-timeout"},
		{"worker run k --worker-id= -- cat", "--worker-id"},
		{"worker run k -- no-such-command", "no-such-command"},
		{"process wait", "needs a command"},
		{"process wait set p --signal s", "ordinal"},
		{"process abandon-request p", "by"},
		{"process external-ref p --backend b", "ref"},
		{"process external-ref p --backend b --ref r --metadata {", "--metadata"},
		{"process prune", "older-than"},
		{"process prune --older-than -1s", "--older-than"},
		{"process prune --older-than 7d", "older-than"},
		{"event recent p --limit -1", "limit"},
		{"event count p", "type"},
		{"wake ack p", "sequence"},
		{"grant add p", "session"},
		{"grant transfer --from a --to b", "process id"},
		{"grant transfer p --from a", "to"},
		{"grant list", "session"},
		{"grant list --session s --process p", "process"},
		{"grant list --process p --live", "live"},
		{"session delete", "session id"},
		{"token revoke mailer", "not the id of a token"},
		{"cluster status n1", `takes no argument, but got "n1"`},
		{"cluster add --id n4 --addr 10.0.0.4", "10.0.0.4:7400"},
		{"config", "needs a command"},
		{"config show --id n1", "data-dir"},
		{"dev --nodes 0", "--nodes"},
		{"dev --base-port 65000", "--base-port"},
	} {
		t.Run(test.args, func(t *testing.T) {
			d := newDesk(t)
			d.register("p")
			before := d.opened
			got := d.runWith(`{"type":"external"}`, strings.Fields(test.args)...)
			if got.code != cmdline.ExitUsage || got.stdout != "" || !strings.Contains(got.stderr, test.says) {
				t.Errorf("exit code %d, stdout %q, stderr %q: want code %d and %q on stderr", got.code, got.stdout, got.stderr, cmdline.ExitUsage, test.says)
			}
			if d.opened != before {
				t.Error("the cluster was asked all the same")
			}

			got = d.run(append([]string{"--output", "json"}, strings.Fields(test.args)...)...)
			if strings.Contains(test.args, "--output") {
				return
			}
			object := decode[registry.ErrorJSON](t, got.stderr)
			if got.code != cmdline.ExitUsage || object.Code != "InvalidArgument" || !object.Definite {
				t.Errorf("as JSON: exit code %d, %+v", got.code, object)
			}
		})
	}
	t.Run("a variable that cannot be read is named", func(t *testing.T) {
		d := newDesk(t)
		d.env["HOLDFAST_TIMEOUT"] = "soon"
		if got := d.run("process", "list"); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "HOLDFAST_TIMEOUT") {
			t.Errorf("exit code %d, stderr %q", got.code, got.stderr)
		}
	})
	t.Run("the variable for the output rules errors too", func(t *testing.T) {
		d := newDesk(t)
		d.env["HOLDFAST_OUTPUT"] = "json"
		if got := d.run("process", "get"); decode[registry.ErrorJSON](t, got.stderr).Code != "InvalidArgument" {
			t.Errorf("stderr %q", got.stderr)
		}
	})
}

func TestExitCode_RejectedCall(t *testing.T) {
	d := newDesk(t)
	d.register("p")
	got := d.run("process", "get", "nobody")
	if got.code != cmdline.ExitError || got.stdout != "" {
		t.Errorf("exit code %d, stdout %q", got.code, got.stdout)
	}
	if !strings.Contains(got.stderr, "nobody") || !strings.Contains(got.stderr, "holdfast process list --status any") {
		t.Errorf("the text does not say what to do next: %q", got.stderr)
	}

	got = d.run("process", "get", "nobody", "--output", "json")
	object := decode[registry.ErrorJSON](t, got.stderr)
	if got.code != cmdline.ExitError || object.Code != "NotFound" || !object.Definite || object.ProcessID != "nobody" || object.Message == "" {
		t.Errorf("exit code %d, %+v", got.code, object)
	}

	// An error with a numeric field: the current fencing token.
	first := d.claim("p", "a")
	d.must("lease", "release", "p", "--lease-token", first.LeaseToken)
	second := d.claim("p", "b")
	got = d.run("event", "append", "p", "--type", "progress", "--payload", "1", "--output", "json",
		"--lease-token", first.LeaseToken, "--fencing-token", ui.Number(first.FencingToken))
	object = decode[registry.ErrorJSON](t, got.stderr)
	if got.code != cmdline.ExitError || object.Code != "Fenced" || object.FencingToken == nil || *object.FencingToken != second.FencingToken {
		t.Errorf("exit code %d, %+v", got.code, object)
	}
	if text := d.must("event", "list", "p", "--output", "json"); text != "[]\n" {
		t.Errorf("a refused append left %s", text)
	}
}

// TestHelp_EveryCommandHasIt walks all commands: each has a summary, a long
// help and examples, and no example is wrong usage.
func TestHelp_EveryCommandHasIt(t *testing.T) {
	slowtest.Mark(t)
	d := newDesk(t)
	d.status.Leader = "n1"
	d.register("hello")
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"input.json":      `{"type":"external"}`,
		"event-type.json": `{"name":"x","payload_schema":{"schema":{}},"semantics":{}}`,
		"output.json":     `{"type":"success","value":1}` + "\n",
		"payload.json":    `{"n":1}`,
		"history.db":      "",
		"jobs.jsonl":      `{"input":1}`,
		"holdfast.yaml":   "id: n1\ndata-dir: d\naddr: 127.0.0.1:7501\npeers: {n1: 127.0.0.1:7501}\n",
	} {
		if err := os.WriteFile(filepath.Join(".", name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Name() == "help" {
			return
		}
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			if cmd.Short == "" || cmd.Long == "" || cmd.Example == "" {
				t.Error("the summary, the long help or the examples are missing")
			}
			for _, args := range exampleCalls(t, cmd.Example) {
				if slices.Contains([]string{"demo", "dev", "serve", "bench", "break", "value-store"}, args[0]) || slices.Contains(args, "--wait") || slices.Contains(args, "observe") || slices.Contains(args, "--") && (args[0] == "worker" || args[1] == "check") || slices.Contains(args, "--to") && args[0] == "archive" || slices.Contains(args, "--from") && args[0] == "outbox" {
					// These run until they are stopped or for as long as requested, or would start a worker, or contact S3 or a database.
					checkFlags(t, cmd.Root(), args)
					continue
				}
				if got := d.run(confined(t, args)...); got.code == cmdline.ExitUsage {
					t.Errorf("the example %v is wrong usage: %s", args, got.stderr)
				}
			}
			if got := d.run(append(strings.Fields(cmd.CommandPath())[1:], "--help")...); got.code != cmdline.ExitOK || !strings.Contains(got.stdout, cmd.Long) {
				t.Errorf("--help: exit code %d, %q", got.code, got.stderr)
			}
		})
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	walk(Commands())
}

// confined keeps an example away from the files and ports of a node that runs on this machine.
func confined(t *testing.T, example []string) (args []string) {
	for _, arg := range example {
		args = append(args, strings.TrimPrefix(arg, "/"))
	}
	if args[0] == "health" {
		if at := slices.Index(args, "--http-addr"); at >= 0 {
			args = slices.Delete(args, at, at+2)
		}
		args = append(args, "--http-addr", nodetest.FreeAddrs(t, 1)[0])
	}
	return args
}

var exampleWord = regexp.MustCompile(`'([^']*)'|"([^"]*)"|([^\s'"]+)`)

// exampleCalls splits examples into arguments. Examples quote only whole words and use no variable
// but $$ (the PID).
func exampleCalls(t *testing.T, example string) [][]string {
	var calls [][]string
	for _, line := range strings.Split(strings.ReplaceAll(example, "\\\n", " "), "\n") {
		line, _, _ = strings.Cut(line, " > ") // a redirection is the shell's
		var args []string
		for _, word := range exampleWord.FindAllStringSubmatch(strings.ReplaceAll(line, "$$", strconv.Itoa(os.Getpid())), -1) {
			args = append(args, strings.Join(word[1:], ""))
		}
		if len(args) < 2 || args[0] != "holdfast" {
			t.Fatalf("the example %q does not call holdfast", line)
		}
		calls = append(calls, args[1:])
	}
	return calls
}

// checkFlags parses the flags of a call without making it.
func checkFlags(t *testing.T, root *cobra.Command, args []string) {
	cmd, rest, err := root.Find(args)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err == nil && !cmd.Flags().Changed("config") {
		err = cmd.ValidateRequiredFlags()
	}
	if err != nil {
		t.Errorf("the example %v: %v", args, err)
	}
}

func TestJSONInput(t *testing.T) {
	file := filepath.Join(t.TempDir(), "payload.json")
	if err := os.WriteFile(file, []byte("{\"big\": 18446744073709551615, \"one\": 1.0}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	// The bytes go in as they are written: no number may pass through a float.
	const want = `"payload":{"big": 18446744073709551615, "one": 1.0},`
	for _, test := range []struct{ name, stdin, flag string }{
		{"in the flag", "", `{"big": 18446744073709551615, "one": 1.0}`},
		{"from a file", "", "@" + file},
		{"from stdin", "  {\"big\": 18446744073709551615, \"one\": 1.0}\n", "-"},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := newDesk(t)
			d.register("p")
			got := d.runWith(test.stdin, "event", "append", "p", "--type", "progress", "--payload", test.flag, "--output", "json")
			if got.code != cmdline.ExitOK || !strings.Contains(got.stdout, want) {
				t.Errorf("exit code %d, stdout %q, stderr %q", got.code, got.stdout, got.stderr)
			}
			if text := d.must("event", "list", "p", "--output", "json"); !strings.Contains(text, want) {
				t.Errorf("the list has %q", text)
			}
		})
	}
	t.Run("a value over the limit is refused before it is sent", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		got := d.runWith(`"`+strings.Repeat("x", registry.MaxJSONBytes)+`"`, "event", "append", "p", "--type", "progress", "--payload", "-", "--output", "json")
		object := decode[registry.ErrorJSON](t, got.stderr)
		if got.code != cmdline.ExitUsage || object.Code != "TooLarge" || object.Limit == nil || *object.Limit != registry.MaxJSONBytes {
			t.Errorf("exit code %d, %+v", got.code, object)
		}
	})
}

// TestHints_EveryErrorHasOne checks that every error code has a hint, except InvalidArgument,
// whose message is self-explanatory.
func TestHints_EveryErrorHasOne(t *testing.T) {
	for _, info := range registry.Codes() {
		t.Run(info.Name, func(t *testing.T) {
			var stderr strings.Builder
			a := &app{term: ui.Terminal{Program: "holdfast", Stderr: &stderr}}
			a.rootCommand()
			a.term.Report(registry.Errorf(info.Code, registry.Fields{ProcessID: "p", SessionID: "s"}, "what happened"))
			lines := strings.Split(strings.TrimSuffix(stderr.String(), "\n"), "\n")
			if lines[0] != "holdfast: what happened" {
				t.Errorf("the first line is %q", lines[0])
			}
			if info.Code != registry.CodeInvalidArgument && (len(lines) != 2 || len(lines[1]) < len("  try again")) {
				t.Errorf("what follows is %q", lines[1:])
			}
		})
	}
}

func TestVersion_FlagMatchesCommand(t *testing.T) {
	d := newDesk(t)
	for _, output := range []string{ui.FormatText, ui.FormatJSON} {
		d.env["HOLDFAST_OUTPUT"] = output
		if flag, command := d.must("--version"), d.must("version"); flag != command {
			t.Errorf("--version wrote %q, and version %q", flag, command)
		}
	}
	d.env["HOLDFAST_TIMEOUT"] = "wrong"
	if bare, help := d.must([]string{}...), d.must("--help"); bare != help {
		t.Errorf("without arguments it wrote %q", bare)
	}
}
