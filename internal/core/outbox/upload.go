package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// upload takes an oversized input to the value store. It runs in the background, so that a slow store does
// not hold up the rows that do not need it.
type upload struct {
	began time.Time
	done  chan struct{}
	// large is the result, or else small if the input fits once its white space is gone.
	large registry.LargeValue
	small registry.JSON
	err   error
}

func (u *upload) inFlight() bool {
	select {
	case <-u.done:
		return false
	default:
		return true
	}
}

// slowUpload is the time after which an upload is reported. The client retries errors by itself.
const slowUpload = 10 * time.Second

// problem describes an upload, which may be nil, if it is slow.
func (u *upload) problem() string {
	if u == nil || !u.inFlight() || time.Since(u.began) < slowUpload {
		return ""
	}
	return fmt.Sprintf("uploading a large input has taken %v so far: check the value store and the upload quota", time.Since(u.began).Round(time.Second))
}

// prepareInput reports whether an oversized row is ready to be sent, and otherwise sets what it waits for.
func (d *deliverer) prepareInput(ctx context.Context, p *pick) bool {
	// The uploads of a whole queue would use up the quota that other rows need.
	if p.quota = d.backlog.turnFor(p.entry); p.quota != "" {
		return false
	}
	p.quota = quotaUploads
	if p.queue != nil {
		p.quota = p.queue.name // it keeps its turn
	} else if d.backlog.queues[quotaUploads] != nil {
		return false
	}
	return d.attachInput(ctx, p)
}

// attachInput reports whether the upload of a row is over, and starts it if it can.
func (d *deliverer) attachInput(ctx context.Context, p *pick) bool {
	u := p.upload
	switch {
	case u == nil && (d.lastUpload == nil || !d.lastUpload.inFlight()):
		u = &upload{began: time.Now(), done: make(chan struct{})}
		p.upload, d.lastUpload = u, u
		d.background.Go(func() {
			defer close(u.done)
			u.err = d.runUpload(ctx, p.rowID, u)
		})
		return false
	case u == nil || u.inFlight():
		return false
	case errors.Is(u.err, registry.ErrInvalidArgument) || errors.Is(u.err, registry.ErrTooLarge):
		p.invalid = u.err
	case u.err != nil:
		d.Logger.Warn("uploading a large input failed; will retry", "outbox", d.Name, "job", p.row.jobID, "error", u.err)
		p.upload = nil
		return false
	case u.small != nil:
		p.parsed.Job.Input.Metadata = u.small
	default:
		jobs.SetLargeInput(p.parsed.Job, u.large)
	}
	return true
}

func (r *relay) runUpload(ctx context.Context, id rowID, u *upload) error {
	payload, err := r.database.payload(ctx, id)
	if err != nil {
		return err
	}
	input, err := compact(payload, registry.MaxValueBytes)
	if err != nil {
		return err
	}
	if len(input) <= registry.MaxJSONBytes {
		u.small = input
		return nil
	}
	store, _ := r.Cluster.(registry.Registry)
	u.large, err = jobs.StoreValue(ctx, store, input)
	return err
}
