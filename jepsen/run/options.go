package run

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/hosts"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/netns"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// ConfigFile is the name of the configuration in the folder of a run.
const ConfigFile = "config.json"

// The networks.
const (
	NetProxy = "proxy"
	NetNS    = "netns"
)

// The commands that call worker.Run, teller.Run, listener.Run and workflows.Run.
const WorkerCommand, TellerCommand, ListenerCommand, WorkflowsCommand = "worker", "teller", "listener", "workflows"

// Options say what a run is.
type Options struct {
	// Binary is a build of NodePackage with BuildFlags.
	Binary string `json:"binary"`
	// Programs are those that a nemesis upgrades through, where Upgrades tells that
	// there must be some. The first is that of Binary.
	Programs []nemesis.Program `json:"programs,omitempty"`
	// Worker is a program with WorkerCommand, TellerCommand, ListenerCommand and WorkflowsCommand, by default this one.
	Worker string `json:"worker,omitempty"`
	// Dir takes everything that the run leaves behind. It must be empty.
	Dir string `json:"dir"`
	// Nodes is how many nodes there are at first, Clients how many clients work.
	Nodes   int `json:"nodes"`
	Clients int `json:"clients"`
	// Time is for how long the clients work.
	Time     time.Duration `json:"time_ns"`
	Workload string        `json:"workload"`
	// Transfers extends the load of the bank until that many have been committed.
	Transfers int `json:"transfers,omitempty"`
	// Continues extends the load of the conversations until jobs have continued as new that often.
	Continues int `json:"continues,omitempty"`
	// Nemeses is a list with commas, or "none".
	Nemeses string `json:"nemeses"`
	// Seed decides the faults and what the clients do. How calls and faults fall
	// together is up to the machine, so a seed does not give the same run.
	Seed uint64 `json:"seed"`
	// TLS gives nodes certificates and clients credentials.
	TLS bool `json:"tls,omitempty"`
	// Net is NetProxy or NetNS.
	Net string `json:"net"`
	// RoundTrip is added between all nodes, or only between FarNode and the others if that is set.
	RoundTrip time.Duration `json:"round_trip_ns,omitempty"`
	FarNode   string        `json:"far_node,omitempty"`
	// VM is the directory of an image in which the first node runs, or "".
	VM string `json:"vm,omitempty"`
	// Repeat has faults of an earlier run, which are done in place of random ones. The load
	// then lasts beyond Time until all of them are done.
	Repeat []Round `json:"repeat,omitempty"`
	// Progress gets a line for every fault.
	Progress io.Writer `json:"-"`
}

// setup is what options mean.
type setup struct {
	Options
	workload workload.Workload
	nemeses  []nemesis.Nemesis
	network  faultnet.Network
	// quota is the nodes' state quota if the state is to be filled, and otherwise 0.
	quota uint64
	// skipped says which nemeses cannot be used here, and why.
	skipped []string
}

// BuildFlags are those of go build for the nodes of a run.
func (o Options) BuildFlags() []string {
	var tags []string
	if w, _ := workload.ByName(o.Workload); w.Failures || o.expiresTrees() {
		tags = append(tags, nemesis.Failpoints)
	}
	chosen, _ := nemesis.ByNames(o.Nemeses) // Check tells about errors
	for _, n := range chosen {
		for _, tag := range n.Tags {
			if !slices.Contains(tags, tag) {
				tags = append(tags, tag)
			}
		}
	}
	return []string{"-tags=" + strings.Join(tags, ",")}
}

// NodePackage returns the main package of the nodes of a run.
func (o Options) NodePackage() string {
	chosen, _ := nemesis.ByNames(o.Nemeses) // Check tells about errors
	if slices.ContainsFunc(chosen, func(n nemesis.Nemesis) bool { return n.MovesNodes }) {
		return hosts.NodePackage
	}
	return "github.com/holdfast-registry/holdfast/cmd/holdfast"
}

// expiresTrees reports whether the run has retention rules. A fill must not shrink, and a jump of
// the clock would expire trees that no operator has read yet. A node in a virtual machine lacks the
// failpoint that shortens the ten minutes before a new rule applies.
func (o Options) expiresTrees() bool {
	w, _ := workload.ByName(o.Workload) // Check tells about errors
	chosen, _ := nemesis.ByNames(o.Nemeses)
	return w.Workers && o.Time > history.TreeRetention && o.VM == "" &&
		!slices.ContainsFunc(chosen, func(n nemesis.Nemesis) bool { return n.Fills || n.MovesClock })
}

// fills reports whether a nemesis fills the state.
func (o Options) fills() bool {
	chosen, _ := nemesis.ByNames(o.Nemeses)
	return slices.ContainsFunc(chosen, func(n nemesis.Nemesis) bool { return n.Fills })
}

// Upgrades tells whether a nemesis upgrades the nodes.
func (o Options) Upgrades() bool {
	chosen, _ := nemesis.ByNames(o.Nemeses)
	return slices.ContainsFunc(chosen, func(n nemesis.Nemesis) bool { return n.Upgrades })
}

// Check tells why a run with these options cannot be made here.
func (o Options) Check() error {
	s, err := prepare(o)
	if err != nil {
		return err
	}
	return s.network.Close()
}

func (o Options) checkNumbers() error {
	switch {
	case o.Nodes < 1 || o.Clients < 1:
		return errors.New("a run needs at least one node and one client")
	case o.Time <= 0:
		return errors.New("--time must be positive, for example 30s")
	case o.Transfers < 0, o.Transfers > 0 && o.Workload != "bank":
		return errors.New("--transfers must be positive, and needs --workload bank")
	case o.Continues < 0, o.Continues > 0 && o.Workload != "conversations":
		return errors.New("--continues must be positive, and needs --workload conversations")
	}
	return nil
}

// prepare finds out whether a run is possible.
func prepare(o Options) (s *setup, err error) {
	s = &setup{Options: o}
	if o.Progress == nil {
		s.Progress = io.Discard
	}
	if err := o.checkNumbers(); err != nil {
		return nil, err
	}
	if err := o.checkDistance(); err != nil {
		return nil, err
	}
	if s.workload, err = workload.ByName(o.Workload); err != nil {
		return nil, err
	}
	if err := s.checkMachine(); err != nil {
		return nil, err
	}
	if s.workload.SDKs {
		if err := s.checkSDKs(); err != nil {
			return nil, err
		}
	}
	if s.Worker == "" {
		if s.Worker, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	chosen, err := nemesis.ByNames(o.Nemeses)
	if err != nil {
		return nil, err
	}
	switch o.Net {
	case NetProxy:
		proxy := faultnet.NewProxy()
		proxy.RoundTrip = o.roundTripOf
		s.network = proxy
	case NetNS:
		if s.network, err = netns.New(); err != nil {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("unknown network %q: choose %s or %s", o.Net, NetProxy, NetNS)
	}
	if s.workload.LosesAnswers && o.Net != NetProxy {
		s.skipped = append(s.skipped, fmt.Sprintf("workload %s will not drop responses: network %s supports only partitions", o.Workload, o.Net))
	}
	for _, n := range chosen {
		if reason := s.cannot(n); reason != "" {
			s.skipped = append(s.skipped, fmt.Sprintf("skipping nemesis %s: %s", n.Name, reason))
		} else if n.Fills {
			s.quota = workload.Quota(o.Time)
		} else {
			s.nemeses = append(s.nemeses, n)
		}
	}
	if len(chosen) > 0 && len(s.nemeses) == 0 && s.quota == 0 {
		return nil, errors.Join(errors.New(strings.Join(s.skipped, "; ")), s.network.Close())
	}
	for _, round := range o.Repeat {
		if _, err := s.nemesesOf(round); err != nil {
			return nil, errors.Join(err, s.network.Close())
		}
	}
	return s, nil
}

// cannot says why a nemesis is not used in this run, or nothing.
func (s *setup) cannot(n nemesis.Nemesis) string {
	changesAddrs := n.MovesNodes || n.ReplacesNodes
	switch {
	case n.Machine && s.VM == "":
		return "it needs --vm"
	case !n.Machine && s.VM != "":
		return "it does not support --vm; use vm-pause, vm-reset or vm-clock"
	case n.TLS && !s.TLS:
		return "it needs --tls"
	case s.Nodes < n.Nodes:
		return fmt.Sprintf("it needs %d nodes", n.Nodes)
	case n.OwnVersion && s.Upgrades():
		return "it cannot read the state of the next version, which the upgrade nemesis installs"
	case n.Fills && !s.workload.Workers && !s.workload.Failures:
		return "it needs --workload jobs or failures"
	case n.MovesClock && s.workload.Failures:
		return "a jump of the clock suspends the retention that this workload checks"
	case changesAddrs && s.workload.SDKs && !s.workload.Locks:
		return "it does not support workload " + s.Workload
	case changesAddrs && s.Upgrades():
		return "it needs one binary for all nodes, which the upgrade nemesis replaces"
	case changesAddrs && s.fills():
		return "a full state would reject the jobs and locks that check the running clients"
	case n.MovesNodes && s.TLS:
		return "the certificates of --tls lack the nodes' names"
	case n.Cannot != nil:
		return n.Cannot(s.network)
	}
	return ""
}

// Config is what is kept of the options beside the history.
type Config struct {
	Options
	Skipped []string  `json:"skipped,omitempty"`
	Began   time.Time `json:"began"`
	// Members is how many nodes there were in the end, Complete that the run came
	// to its end: judging needs both.
	Members  int  `json:"members"`
	Complete bool `json:"complete"`
}

func (c *Config) write(dir string) error {
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, ConfigFile), append(text, '\n'), 0o640)
}

// ReadConfig reads the configuration of a run.
func ReadConfig(dir string) (c Config, err error) {
	text, err := os.ReadFile(filepath.Join(dir, ConfigFile))
	if err != nil {
		return c, err
	}
	return c, json.Unmarshal(text, &c)
}
