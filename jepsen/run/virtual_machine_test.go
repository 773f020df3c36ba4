//go:build slow

package run

import (
	"strings"
	"testing"
	"time"
)

func TestCheck_VirtualMachine(t *testing.T) {
	for want, change := range map[string]func(*Options){
		"it needs --vm":                      func(o *Options) { o.VM, o.Net = "", NetProxy },
		"--vm needs --net netns":             func(o *Options) { o.Net = NetProxy },
		"--vm does not support --tls":        func(o *Options) { o.TLS = true },
		"--vm does not support workload sdk": func(o *Options) { o.Workload = "sdk" },
		"deploy/check-systemd has filled":    func(*Options) {},
	} {
		o := Options{Nodes: 3, Clients: 1, Time: time.Second, Workload: "mixed", Nemeses: "vm-pause", Net: NetNS, VM: t.TempDir()}
		change(&o)
		if err := o.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
