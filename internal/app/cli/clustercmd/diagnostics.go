package clustercmd

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// onEach calls every member concurrently at its own address, and returns the error of each. Calls
// are not retried, because a dead member would delay the result for the whole timeout.
func (g *group) onEach(members []registry.MemberStatus, call func(i int, s remote.Server) error) []error {
	failures := make([]error, len(members))
	var called sync.WaitGroup
	for i, m := range members {
		called.Go(func() {
			s, err := g.conn.Dial([]string{m.Addr}, g.conn.Timeout, client.WithoutSessions(), client.WithRetryTimeout(0))
			if err == nil {
				defer func() { _ = s.Close() }()
				err = call(i, s)
			}
			failures[i] = err
		})
	}
	called.Wait()
	return failures
}

const (
	defaultCPUProfile = 5 * time.Second
	maxDebugTime      = 10 * time.Minute
)

// debugFile is a file in the archive.
type debugFile struct {
	Name  string `json:"name"`
	Bytes int    `json:"bytes"`
	// Holds describes the contents.
	Holds string `json:"holds"`
	data  []byte
}

type debugReport struct {
	File  string      `json:"file"`
	Files []debugFile `json:"files"`
}

func Debug(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	cpu := defaultCPUProfile
	cmd := &cobra.Command{
		Use:   "debug FILE",
		Short: "Collect a diagnostic bundle from all nodes",
		Long: `Collects recent logs, metrics, settings, versions and profiles from every reachable node,
and writes them with the cluster status to a .tar.gz archive. Requires the operator role.

The bundle contains no payloads, tokens or keys. It does contain the names of processes,
kinds, callers, hosts and directories, so review it before you share it.`,
		Example: "  holdfast debug holdfast-debug.tar.gz\n  holdfast debug problem.tar.gz --cpu 30s",
		Args:    cmdline.One("file"),
	}
	cmd.Flags().DurationVar(&cpu, "cpu", cpu, "length of the CPU profile, at most 1m; 0 disables it")
	cmd.RunE = g.conn.CallsWithin(maxDebugTime, func(ctx context.Context, s remote.Server, args []string) error {
		report := debugReport{File: args[0], Files: g.collectDebug(ctx, s, cpu)}
		if err := cluster.WriteFile(args[0], func(file io.Writer) error { return writeArchive(file, report.Files) }); err != nil {
			return err
		}
		return g.term.Emit(report, func(t *ui.Table) {
			t.Row("FILE", "BYTES", "CONTENTS")
			for _, f := range report.Files {
				t.Row(f.Name, ui.Number(uint64(f.Bytes)), f.Holds)
			}
			t.Line("")
			t.Line("bundle written to " + report.File)
		})
	})
	return cmd
}

// collectDebug collects what it can. A file that cannot be fetched is replaced by its error.
func (g *group) collectDebug(ctx context.Context, s remote.Server, cpu time.Duration) []debugFile {
	statusCtx, cancel := context.WithTimeout(ctx, g.conn.Timeout)
	defer cancel()
	status, err := s.ClusterStatus(statusCtx)
	text, _ := json.MarshalIndent(status, "", "  ")
	files := []debugFile{newDebugFile("status.json", "the status of the cluster", text, err)}
	if err != nil {
		for _, addr := range g.conn.Addrs {
			status.Members = append(status.Members, registry.MemberStatus{ID: strings.ReplaceAll(addr, ":", "-"), Addr: addr})
		}
	}
	progress, done := g.term.NewProgress(), atomic.Int64{}
	var showing sync.Mutex
	all := len(status.Members) * len(registry.DiagnosticFiles)
	ofNode := make([][]debugFile, len(status.Members))
	failures := g.onEach(status.Members, func(i int, s remote.Server) error {
		id := status.Members[i].ID
		for _, file := range registry.DiagnosticFiles {
			if file.Name == "cpu.pprof" && cpu <= 0 {
				continue
			}
			fileCtx, cancel := context.WithTimeout(ctx, g.conn.Timeout+time.Duration(len(status.Members))*cpu)
			data, err := s.Diagnose(fileCtx, file.Name, uint64(cpu.Milliseconds()))
			cancel()
			if code := registry.CodeOf(err); code == registry.CodeNoLeader || code == registry.CodePermissionDenied || code == registry.CodeUnauthenticated {
				return err // the remaining files would fail in the same way
			}
			ofNode[i] = append(ofNode[i], newDebugFile(path.Join(id, file.Name), file.Holds, data, err))
			showing.Lock()
			progress.Show("%d of %d files, last: %s from %s", done.Add(1), all, file.Name, id)
			showing.Unlock()
		}
		return nil
	})
	progress.End()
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
		if _, err := archive.Write(f.data); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), packed.Close())
}

func (g *group) clusterLogLevel() *cobra.Command {
	var nodes []string
	during := 30 * time.Minute
	cmd := &cobra.Command{
		Use:   "log-level {debug | info | warn | error | configured}",
		Short: "Change the log level of running nodes",
		Long: `Changes the log level without a restart. Each node reverts to its configured level after
--for, or immediately if the level is "configured". The change applies to all reachable
nodes, or to those named by --node.`,
		Example: "  holdfast cluster log-level debug --node n2 --for 5m\n  holdfast cluster log-level configured",
		Args:    cmdline.One("level"),
	}
	cmdline.BindList(cmd.Flags(), &nodes, "node", nil, "change only these `nodes`")
	cmd.Flags().DurationVar(&during, "for", during, "how long until the configured level is restored; 0 means until the next restart")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if during < 0 {
			return cmdline.Usagef("--for", "--for must not be negative")
		}
		level := strings.ToLower(args[0])
		if level == "configured" {
			level = ""
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			status, err := s.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			members, err := chosenMembers(status.Members, nodes)
			if err != nil {
				return err
			}
			failures := g.onEach(members, func(_ int, s remote.Server) error { return s.SetLogLevel(ctx, level, uint64(during.Milliseconds())) })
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
		i := slices.IndexFunc(members, func(m registry.MemberStatus) bool { return m.ID == id })
		if i < 0 {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--node"}, "%s is not a member of this cluster: see `holdfast cluster status`", id)
		}
		chosen = append(chosen, members[i])
	}
	return chosen, nil
}
