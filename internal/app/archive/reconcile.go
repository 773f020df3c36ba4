package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// attach checks that the database and the cluster belong together, and registers a new database.
func (a *archiver) attach(ctx context.Context) error {
	a.tip, a.renewed = cursor{}, time.Time{}
	if err := a.prepare(ctx); err != nil {
		return err
	}
	held, err := a.Database.load(ctx)
	if err != nil {
		a.migrated = false // it may have been replaced with an empty one
		return err
	}
	archive, err := a.Cluster.GetArchive(ctx)
	if err != nil {
		return err
	}
	if archive.ID != "" && archive.ID != held.archiveID {
		return otherArchive(a.Database, held, &archive)
	}
	if err := a.checkSetup(ctx); err != nil {
		return err
	}
	switch {
	case archive.ID == held.archiveID:
		err = a.checkCluster(ctx, held, &archive)
	case held.tip == cursor{} && a.setupProblem != "":
		err = fatal("%v: %s", a.Database, a.setupProblem)
	case held.tip == cursor{}:
		err = a.register(ctx, held)
	case held.clusterID == archive.ClusterID:
		err = a.bridgeGap(ctx, held, &archive, fmt.Sprintf(
			"the cluster's archive was dropped, so %v lacks the jobs that finished after position %d and have been deleted since", a.Database, held.tip.Position))
	default:
		err = a.bridgeGap(ctx, held, &archive, fmt.Sprintf(
			"%v has the jobs of cluster %s up to position %d, and this is cluster %s: use another database, unless this cluster was restored from a backup of that one from before its archive",
			a.Database, held.clusterID, held.tip.Position, archive.ClusterID))
	}
	if err == nil {
		a.id, a.attached, a.Adopt = held.archiveID, true, false
	}
	return err
}

// checkCluster rejects a restored cluster unless the operator lets it adopt the database. The cluster
// of a restore drill has the same archive as production, and would mark production's rows as lost.
func (a *archiver) checkCluster(ctx context.Context, held *contents, archive *registry.Archive) error {
	if held.belongsTo(archive) {
		return nil
	}
	if !a.Adopt {
		return fatal("%v belongs to cluster %s, and this is cluster %s: if this cluster has replaced that one, as after a restore, "+
			"start one archiver with --adopt; in a restore drill, use a copy of the database", a.Database, held.clusterID, archive.ClusterID)
	}
	return a.Database.bind(ctx, held, archive.ClusterID)
}

// prepare creates or upgrades the tables. It creates none if the cluster has an archive, because the
// database is then a wrong one, or is about to be restored.
func (a *archiver) prepare(ctx context.Context) error {
	if a.migrated {
		return nil
	}
	archive, err := a.Cluster.GetArchive(ctx)
	if err != nil {
		return err
	}
	err = a.Database.migrate(ctx, archive.ID == "")
	if errors.Is(err, errEmpty) {
		if schemas := a.Database.schemasWithArchive(ctx); schemas != "" {
			return fatal("%v is empty on its search path, but these schemas have an archive: %s; if one is this cluster's, which was registered as %s, "+
				"name it with search_path in the URL and grant the role USAGE on it, and otherwise restore the database", a.Database, schemas, archive.Description)
		}
		return otherArchive(a.Database, new(contents), &archive)
	} else if cause := a.Database.misconfiguration(err); cause != nil {
		return fatal("%v: %w", a.Database, cause)
	}
	a.migrated = err == nil
	return err
}

// checkSetup looks for what would stop the archive later. That is no error, since it works until then.
func (a *archiver) checkSetup(ctx context.Context) error {
	fixes, err := a.Database.completeSetup(ctx, a.Keep > 0)
	if err != nil {
		return fmt.Errorf("check the role's privileges: %w", err)
	}
	problem := ""
	if len(fixes) > 0 {
		statements := strings.Join(fixes, "; ")
		problem = "the role lacks privileges that the archive will need; as an administrator, run: " + statements
		if problem != a.setupProblem {
			a.Logger.Warn("the role lacks privileges that the archive will need", "fix", statements)
		}
	}
	a.setupProblem, a.nextSetupCheck = problem, time.Now().Add(reportInterval)
	return nil
}

func otherArchive(d *Database, held *contents, archive *registry.Archive) error {
	has := "is empty"
	if held.tip != (cursor{}) {
		has = fmt.Sprintf("has the jobs of another archive, of cluster %s up to position %d", held.clusterID, held.tip.Position)
	}
	return fatal("%v %s, but cluster %s has archived up to position %d into a database that was registered as %s: "+
		"use that database or restore it, or start anew after: holdfast archive drop", d, has, archive.ClusterID, archive.Cursor.Position, archive.Description)
}

func (a *archiver) register(ctx context.Context, held *contents) error {
	err := a.Cluster.RegisterArchive(ctx, held.archiveID, journal.Truncate(a.Database.String()))
	if errors.Is(err, registry.ErrAlreadyExists) {
		return errChanged
	}
	return err
}

// reconcile moves the database's tip to a cursor that the cluster has.
func (a *archiver) reconcile(ctx context.Context, held *contents) error {
	page, err := a.readPage(ctx, cursor{}, 0)
	if err != nil {
		return err
	}
	archive := &page.Archive
	switch at := archive.Cursor; {
	case !held.belongsTo(archive):
		return errChanged
	case held.tip == cursor{} && at.Position == archive.First:
		return a.Database.startAt(ctx, held, archive)
	case !held.has(at):
		return a.bridgeGap(ctx, held, archive, describeGap(a.Database, held, archive))
	}
	common, err := a.lastInCommon(ctx, held, page)
	if err != nil {
		return err
	}
	lost, regained, err := a.Database.switchTo(ctx, held, archive.ClusterID, common)
	if err == nil && common != held.tip {
		a.Logger.Warn("the cluster was restored or rolled back: marked the jobs that it no longer has as lost",
			"after_position", common.Position, "lost", lost, "no_longer_lost", regained, "cluster", archive.ClusterID)
	}
	return err
}

// lastInCommon returns the last cursor that both have, given the first page of the backlog.
func (a *archiver) lastInCommon(ctx context.Context, held *contents, page registry.BacklogPage) (common cursor, err error) {
	for common = page.Archive.Cursor; len(page.Finishes) > 0; {
		for _, f := range page.Finishes {
			if !held.has(f.Cursor) {
				return common, nil
			}
			common = f.Cursor
		}
		if page, err = a.readPage(ctx, common, 0); err != nil {
			return common, errors.Join(errChanged, err)
		}
	}
	return common, nil
}

func describeGap(d *Database, held *contents, archive *registry.Archive) string {
	if first := max(held.tip.Position, archive.First) + 1; first <= archive.Cursor.Position {
		return fmt.Sprintf("%v has gone back: it lacks the finishes at positions %d to %d, which have already left the backlog; restore a newer copy of it if there is one",
			d, first, archive.Cursor.Position)
	}
	return fmt.Sprintf("%v lacks the cluster's cursor, position %d of history %d, and ends at position %d of history %d; restore a newer copy of it if there is one",
		d, archive.Cursor.Position, archive.Cursor.History, held.tip.Position, held.tip.History)
}

// bridgeGap returns the error for a gap, unless the operator has accepted this very gap. It then resumes
// after it, with all finished jobs that the cluster still has.
func (a *archiver) bridgeGap(ctx context.Context, held *contents, archive *registry.Archive, gap string) error {
	// Another copy may have stored and confirmed more between the two reads.
	if now, err := a.Database.load(ctx); err != nil {
		return err
	} else if now.tip != held.tip {
		return errChanged
	}
	sum := sha256.Sum256(fmt.Append(nil, held.archiveID, held.tip, archive.ClusterID, archive.Cursor))
	if token := fmt.Sprintf("%x", sum[:4]); a.AcceptGap != token {
		return fatal("%s; to resume with the finished jobs that the cluster still has, run once with --accept-gap %s", gap, token)
	}
	if err := a.register(ctx, held); err != nil {
		return err
	}
	registered, err := a.Cluster.GetArchive(ctx)
	if err != nil {
		return err
	}
	if registered.ID != held.archiveID {
		return errChanged
	}
	if err := a.Database.startAt(ctx, held, &registered); err != nil {
		return err
	}
	a.Logger.Warn("accepted a gap in the archive", "after_position", held.tip.Position, "resumes_after", registered.Cursor.Position)
	return nil
}
