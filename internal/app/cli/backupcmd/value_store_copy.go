package backupcmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/fileowner"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

func ValueStore(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	return cmdline.Noun("value-store", "Copy the store that holds large values",
		"Inputs and results of more than 1 MiB are stored outside the cluster's state, in the directory\nor S3-compatible bucket that the nodes' --value-store names.",
		"  holdfast value-store copy /var/lib/holdfast/values /backup/values",
		g.valueStoreCopy())
}

func (g *group) valueStoreCopy() *cobra.Command {
	var c storeCopy
	cmd := &cobra.Command{
		Use:   "copy FROM TO",
		Short: "Copy all large values to another directory or bucket",
		Long: `Copies the values that TO does not have yet, and verifies each by reading it back. FROM and TO
are directories, or buckets written as s3://BUCKET/PREFIX?endpoint=URL&region=REGION. Credentials
come from the usual AWS environment variables, files and roles. It does not contact a node.

It never changes FROM, and never overwrites a value, so it is safe to run while the cluster is
running, to interrupt, and to repeat. A value that is already in TO is compared by size, or with
--verify by content. The exit code is 1 if any differs.

To move a cluster to another store: copy, stop all nodes, copy again, and start the nodes with
the new --value-store.`,
		Example: `  holdfast value-store copy /var/lib/holdfast/values 's3://acme-holdfast/values?region=eu-west-1'
  holdfast value-store copy /var/lib/holdfast/values /backup/values --verify`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cmdline.Usagef("", "%s needs a source and a destination: %s", cmd.CommandPath(), cmd.UseLine())
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&c.verify, "verify", false, "also compare the contents of the values that are already in TO")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if c.from, err = config.OpenValueStore("FROM", args[0]); err == nil {
			c.to, err = config.OpenValueStore("TO", args[1])
		}
		if err != nil {
			return err
		}
		if c.from.String() == c.to.String() {
			return cmdline.Usagef("TO", "FROM and TO are the same store")
		}
		ctx, cancel := g.conn.WithTypedTimeout(cmd.Context(), cmd)
		defer cancel()
		if dir, ok := storeDirectory(c.to); ok {
			return fileowner.AsOwner(dir, func() error { return g.copyStore(ctx, &c) })
		}
		return g.copyStore(ctx, &c)
	}
	return cmd
}

// storeDirectory returns the path of a store, unless it is a bucket.
func storeDirectory(s valuestore.Store) (string, bool) { return s.String(), valuestore.IsDirectory(s) }

// objectSizes lists a store.
func objectSizes(ctx context.Context, s valuestore.Store) (map[string]int64, error) {
	sizes := make(map[string]int64)
	for object, err := range s.List(ctx, "") {
		if err != nil {
			return nil, err
		}
		sizes[object.Key] = object.Size
	}
	return sizes, nil
}

// valueKey matches the keys of values. Nothing else is copied, so that a mistaken source, such as a
// data directory with its secrets, does not end up in a bucket.
var valueKey = regexp.MustCompile(`^[0-9a-f]{32}/[^/]+$`)

const (
	copyConcurrency = 4
	copyAttempts    = 3
	copyBackoff     = 500 * time.Millisecond
)

type storeCopy struct {
	from, to valuestore.Store
	verify   bool
}

// copyReport is the output of value-store copy.
type copyReport struct {
	Copied int   `json:"copied"`
	Bytes  int64 `json:"bytes"`
	// Present counts the values that the destination already had.
	Present int `json:"present"`
	// Different has the keys under which the two stores have different contents.
	Different []string `json:"different,omitempty"`
}

var (
	errDifferent = errors.New("the stores have different contents under one key")
	errSwept     = errors.New("the value was deleted from the source")
)

func (g *group) copyStore(ctx context.Context, c *storeCopy) error {
	source, err := g.valuesToCopy(ctx, c.from)
	if err != nil {
		return err
	}
	present, err := objectSizes(ctx, c.to)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var mu sync.Mutex
	var report copyReport
	var done atomic.Int64
	finished := g.term.Every(remote.SilentFor, g.term.Progress("%d of %d values are done", &done, len(source)))
	var copying sync.WaitGroup
	slots := make(chan struct{}, copyConcurrency)
	for _, key := range slices.Sorted(maps.Keys(source)) {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		copying.Go(func() {
			defer func() { <-slots }()
			var err error
			size, found := present[key]
			switch {
			case !found:
				err = withRetries(ctx, func() error { return c.copy(ctx, key, source[key]) })
			case size != source[key]:
				err = errDifferent
			case c.verify:
				err = withRetries(ctx, func() error { return c.compare(ctx, key) })
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == errDifferent:
				report.Different = append(report.Different, key)
			case err == errSwept:
			case err != nil:
				stop(fmt.Errorf("%s: %w", key, err))
				return
			case found:
				report.Present++
			default:
				report.Copied, report.Bytes = report.Copied+1, report.Bytes+source[key]
			}
			done.Add(1)
		})
	}
	copying.Wait()
	finished()
	if ctx.Err() != nil {
		return fmt.Errorf("stopped after %d of %s; repeat the command to resume: %w", done.Load(), ui.Count(len(source), "value"), context.Cause(ctx))
	}

	slices.Sort(report.Different)
	err = g.term.Emit(report, func(t *ui.Table) {
		t.Row("copied", fmt.Sprintf("%s, %d bytes", ui.Count(report.Copied, "value"), report.Bytes))
		t.Row("already present", ui.Count(report.Present, "value"))
		for _, key := range report.Different {
			t.Row("different", key)
		}
	})
	if err == nil && len(report.Different) > 0 {
		err = fmt.Errorf("the stores disagree on %s, so one of them is corrupt: to replace a value in %s, delete it there and repeat the command",
			ui.Count(len(report.Different), "value"), c.to)
	}
	return err
}

// valuesToCopy lists the source. It rejects one that looks mistaken, because copying nothing would
// pass for a complete move.
func (g *group) valuesToCopy(ctx context.Context, from valuestore.Store) (map[string]int64, error) {
	if dir, ok := storeDirectory(from); ok {
		if _, err := os.Stat(dir); err != nil {
			return nil, fmt.Errorf("%w; a node creates its directory with the first large value", err)
		}
	}
	sizes, err := objectSizes(ctx, from)
	if err != nil {
		return nil, err
	}
	all := len(sizes)
	if all == 0 { // not an error, since a scheduled copy may run before the first large value
		g.term.Warn("%s has no values; unless the cluster has none, check that this is the nodes' --value-store", from)
	}
	maps.DeleteFunc(sizes, func(key string, _ int64) bool { return !valueKey.MatchString(key) })
	if others := all - len(sizes); others > 0 && len(sizes) == 0 {
		return nil, fmt.Errorf("%s has %s, but no values: name the nodes' --value-store, by default DATA-DIR/values", from, ui.Count(others, "file"))
	} else if others > 0 {
		g.term.Warn("ignoring %s not named like values", ui.Count(others, "file"))
	}
	return sizes, nil
}

// withRetries keeps one dropped connection from ending a long copy.
func withRetries(ctx context.Context, try func() error) error {
	for attempt := 1; ; attempt++ {
		err := try()
		if err == nil || err == errSwept || err == errDifferent || attempt == copyAttempts || !retry.Sleep(ctx, copyBackoff) {
			return err
		}
	}
}

// copy copies one value and reads it back. It reads the source twice, because a bucket needs the hash
// before the contents.
func (c *storeCopy) copy(ctx context.Context, key string, size int64) error {
	var r io.ReadCloser
	want, err := hashObject(ctx, c.from, key)
	if err == nil {
		r, err = c.from.Get(ctx, key)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return errSwept
	} else if err != nil {
		return err
	}
	defer r.Close()
	if err := c.to.Put(ctx, key, size, want, r); err != nil {
		return err
	}
	stored, err := hashObject(ctx, c.to, key)
	if err == nil && stored != want {
		// The next run would accept it by its size.
		return errors.Join(errors.New("the copy reads back differently"), c.to.Delete(ctx, key))
	}
	return err
}

func (c *storeCopy) compare(ctx context.Context, key string) error {
	want, err := hashObject(ctx, c.from, key)
	if errors.Is(err, fs.ErrNotExist) {
		return errSwept
	} else if err != nil {
		return err
	}
	got, err := hashObject(ctx, c.to, key)
	if err == nil && got != want {
		return errDifferent
	}
	return err
}

func hashObject(ctx context.Context, s valuestore.Store, key string) (string, error) {
	r, err := s.Get(ctx, key)
	if err != nil {
		return "", err
	}
	defer r.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, r)
	return hex.EncodeToString(hash.Sum(nil)), err
}
