package cli

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterLogLevel() *cobra.Command {
	var nodes []string
	during := 30 * time.Minute
	cmd := &cobra.Command{
		Use:   "log-level {debug | info | warn | error | configured}",
		Short: "Change what running nodes write into their logs",
		Long: `Changes the least level of the lines that nodes log, without a restart. After --for
the level that each is configured with is back, and with "configured" at once. All
nodes are asked that can be reached, or those of --node.`,
		Example: "  holdfast cluster log-level debug --node n2 --for 5m\n  holdfast cluster log-level configured",
		Args:    one("level"),
	}
	bindList(cmd.Flags(), &nodes, "node", nil, "only these `nodes`")
	cmd.Flags().DurationVar(&during, "for", during, "when the configured level is back; 0 for not before a restart")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if during < 0 {
			return wrongUsage("--for", "--for must not be negative")
		}
		level := strings.ToLower(args[0])
		if level == "configured" {
			level = ""
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			status, err := s.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			members, err := chosenMembers(status.Members, nodes)
			if err != nil {
				return err
			}
			failures := make([]error, len(members))
			a.onEach(members, func(i int, s server) {
				failures[i] = s.SetLogLevel(ctx, level, uint64(during.Milliseconds()))
			}, failures)
			for i, failure := range failures {
				if failure != nil {
					failures[i] = fmt.Errorf("%s: %w", members[i].ID, failure)
				}
			}
			return errors.Join(failures...)
		})(cmd, args)
	}
	return cmd
}

func chosenMembers(members []registry.MemberStatus, ids []string) ([]registry.MemberStatus, error) {
	if len(ids) == 0 {
		return members, nil
	}
	var chosen []registry.MemberStatus
	for _, id := range ids {
		before := len(chosen)
		for _, m := range members {
			if m.ID == id {
				chosen = append(chosen, m)
			}
		}
		if len(chosen) == before {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--node"}, "%s is not a member of this cluster: see `holdfast cluster status`", id)
		}
	}
	return chosen, nil
}

// onEach calls every member at its own address, all at the same time. Who cannot be
// dialled gets a failure. A call that fails is not tried again: a member that is dead
// would hold up the answers of all for the whole time-out.
func (a *app) onEach(members []registry.MemberStatus, call func(i int, s server), failures []error) {
	var called sync.WaitGroup
	for i, m := range members {
		called.Go(func() {
			s, err := a.dial([]string{m.Addr}, a.timeout, client.WithoutSessions(), client.WithRetryTimeout(0))
			if err != nil {
				failures[i] = err
				return
			}
			defer func() { _ = s.Close() }()
			call(i, s)
		})
	}
	called.Wait()
}

const (
	defaultCPUProfile = 5 * time.Second
	maxDebugTime      = 10 * time.Minute
)

// debugFile is a file in the archive.
type debugFile struct {
	Name  string `json:"name"`
	Bytes int    `json:"bytes"`
	// Holds says what it is.
	Holds string `json:"holds"`
	data  []byte
}

type debugReport struct {
	File  string      `json:"file"`
	Files []debugFile `json:"files"`
}

func (a *app) debugCommand() *cobra.Command {
	cpu := defaultCPUProfile
	cmd := &cobra.Command{
		Use:   "debug FILE",
		Short: "Pack what nodes know about themselves into one file",
		Long: `Asks every node that can be reached for its last log lines, metrics, settings,
versions and profiles, and packs them with the status of the cluster into one .tar.gz.
It needs the role operator.

No payloads, tokens and keys are in it. Names are: of processes, kinds, callers, hosts
and folders. Look through it before you give it to others.`,
		Example: "  holdfast debug holdfast-debug.tar.gz\n  holdfast debug problem.tar.gz --cpu 30s",
		Args:    one("file"),
	}
	cmd.Flags().DurationVar(&cpu, "cpu", cpu, "how long the processor is profiled, a minute at most; 0 for not at all")
	cmd.RunE = a.callsWithin(maxDebugTime, func(ctx context.Context, s server, args []string) error {
		report := debugReport{File: args[0], Files: a.collectDebug(ctx, s, cpu)}
		if err := cluster.WriteFile(args[0], func(file io.Writer) error { return writeArchive(file, report.Files) }); err != nil {
			return err
		}
		return a.emit(report, func(t *table) {
			t.row("FILE", "BYTES", "HOLDS")
			for _, f := range report.Files {
				t.row(f.Name, number(uint64(f.Bytes)), f.Holds)
			}
			t.line("")
			t.line("all of it is in " + report.File)
		})
	})
	return cmd
}

// collectDebug gets what it can. What is missing has its error in the place of the
// file.
func (a *app) collectDebug(ctx context.Context, s server, cpu time.Duration) []debugFile {
	statusCtx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	status, err := s.ClusterStatus(statusCtx)
	var files []debugFile
	if err == nil {
		text, _ := json.MarshalIndent(status, "", "  ")
		files = append(files, newDebugFile("status.json", "the status of the cluster", text, nil))
	} else {
		files = append(files, newDebugFile("status.json", "", nil, err))
		for _, addr := range a.addrs {
			status.Members = append(status.Members, registry.MemberStatus{ID: strings.ReplaceAll(addr, ":", "-"), Addr: addr})
		}
	}
	progress, done := a.newProgress(), atomic.Int64{}
	var showing sync.Mutex
	all := len(status.Members) * len(registry.DiagnosticFiles)
	ofNode, failures := make([][]debugFile, len(status.Members)), make([]error, len(status.Members))
	a.onEach(status.Members, func(i int, s server) {
		id := status.Members[i].ID
		for _, file := range registry.DiagnosticFiles {
			if file.Name == "cpu.pprof" && cpu <= 0 {
				continue
			}
			fileCtx, cancel := context.WithTimeout(ctx, a.timeout+time.Duration(len(status.Members))*cpu)
			data, err := s.Diagnose(fileCtx, file.Name, uint64(cpu.Milliseconds()))
			cancel()
			if code := registry.CodeOf(err); code == registry.CodeNoLeader || code == registry.CodePermissionDenied || code == registry.CodeUnauthenticated {
				// The others would fail in the same way.
				failures[i] = err
				return
			}
			ofNode[i] = append(ofNode[i], newDebugFile(path.Join(id, file.Name), file.Holds, data, err))
			showing.Lock()
			progress.show("%d of %d files, the last one is %s of %s", done.Add(1), all, file.Name, id)
			showing.Unlock()
		}
	}, failures)
	progress.end()
	for i, m := range status.Members {
		files = append(files, ofNode[i]...)
		if failures[i] != nil {
			files = append(files, newDebugFile(path.Join(m.ID, "node"), "", nil, failures[i]))
		}
	}
	return files
}

func newDebugFile(name, holds string, data []byte, err error) debugFile {
	if err != nil {
		name, holds, data = name+".error.txt", "missing: "+err.Error(), []byte(err.Error()+"\n")
	}
	return debugFile{Name: name, Bytes: len(data), Holds: holds, data: data}
}

func writeArchive(to io.Writer, files []debugFile) error {
	packed := gzip.NewWriter(to)
	archive := tar.NewWriter(packed)
	now := time.Now()
	for _, f := range files {
		if err := archive.WriteHeader(&tar.Header{Name: path.Join("holdfast-debug", f.Name), Mode: 0o600, Size: int64(len(f.data)), ModTime: now}); err != nil {
			return err
		}
		if _, err := io.Copy(archive, bytes.NewReader(f.data)); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), packed.Close())
}
