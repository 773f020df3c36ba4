package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// TestAddrs_DefaultPrintsWarning is not parallel, because it replaces the default addresses with
// those of its own node.
func TestAddrs_DefaultPrintsWarning(t *testing.T) {
	defer func(addrs []string) { remote.DefaultAddrs = addrs }(remote.DefaultAddrs)
	remote.DefaultAddrs = nodetest.Start(t, 1, nil).Addrs()
	addr := remote.DefaultAddrs[0]
	call := func(variable, args string) outcome {
		t.Setenv("HOLDFAST_ADDRS", variable)
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), strings.Fields(args), nil, &stdout, &stderr)
		return outcome{code, stdout.String(), stderr.String()}
	}
	warning := "holdfast: HOLDFAST_ADDRS is not set: using the addresses of `holdfast dev` (" + addr + ")\n"
	for args, warning := range map[string]string{
		"process list":                      warning,
		"process get nothing":               warning,
		"process list --addrs " + addr:      "",
		"process get nothing --output json": "",
		"process get":                       "",
		"version":                           "",
		"__complete process get x":          "",
	} {
		want := call(addr, args)
		if strings.Contains(want.stderr, "is not set") {
			t.Errorf("%s warns although the variable is set: %s", args, want.stderr)
		}
		want.stderr = warning + want.stderr
		if got := call("", args); got != want {
			t.Errorf("%s: got %+v, want %+v", args, got, want)
		}
	}
}
