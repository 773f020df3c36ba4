package clustercmd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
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

// onEach calls every member concurrently at its own address, and records dial errors in failures.
// Calls are not retried, because a dead member would delay the result for the whole timeout.
func (g *group) onEach(members []registry.MemberStatus, call func(i int, s remote.Server), failures []error) {
	var called sync.WaitGroup
	for i, m := range members {
		called.Go(func() {
			s, err := g.conn.Dial([]string{m.Addr}, g.conn.Timeout, client.WithoutSessions(), client.WithRetryTimeout(0))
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
	var files []debugFile
	if err == nil {
		text, _ := json.MarshalIndent(status, "", "  ")
		files = append(files, newDebugFile("status.json", "the status of the cluster", text, nil))
	} else {
		files = append(files, newDebugFile("status.json", "", nil, err))
		for _, addr := range g.conn.Addrs {
			status.Members = append(status.Members, registry.MemberStatus{ID: strings.ReplaceAll(addr, ":", "-"), Addr: addr})
		}
	}
	progress, done := g.term.NewProgress(), atomic.Int64{}
	var showing sync.Mutex
	all := len(status.Members) * len(registry.DiagnosticFiles)
	ofNode, failures := make([][]debugFile, len(status.Members)), make([]error, len(status.Members))
	g.onEach(status.Members, func(i int, s remote.Server) {
		id := status.Members[i].ID
		for _, file := range registry.DiagnosticFiles {
			if file.Name == "cpu.pprof" && cpu <= 0 {
				continue
			}
			fileCtx, cancel := context.WithTimeout(ctx, g.conn.Timeout+time.Duration(len(status.Members))*cpu)
			data, err := s.Diagnose(fileCtx, file.Name, uint64(cpu.Milliseconds()))
			cancel()
			if code := registry.CodeOf(err); code == registry.CodeNoLeader || code == registry.CodePermissionDenied || code == registry.CodeUnauthenticated {
				// The remaining files would fail in the same way.
				failures[i] = err
				return
			}
			ofNode[i] = append(ofNode[i], newDebugFile(path.Join(id, file.Name), file.Holds, data, err))
			showing.Lock()
			progress.Show("%d of %d files, last: %s from %s", done.Add(1), all, file.Name, id)
			showing.Unlock()
		}
	}, failures)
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
		if _, err := io.Copy(archive, bytes.NewReader(f.data)); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), packed.Close())
}
