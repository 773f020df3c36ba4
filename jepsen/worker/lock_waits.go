package worker

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// placeGrace is how long the leader keeps a place between two requests, at this TTL.
	placeGrace = min(time.Second, LeaseTTL/3)
	// shortRequest limits how long one request waits. The worker knows only that the leader's pause between
	// two requests is shorter than both together, so they must fit into placeGrace.
	shortRequest = placeGrace / 5
)

// waitLog follows one call of client.Lock. A wrapper of the client would poll, so the log travels in the
// context to an interceptor.
type waitLog struct {
	history.Wait
	// granted is set by the first grant. Lock may discard that as too late, and then queues anew.
	granted bool
	// pause precedes each request but the first. Otherwise a turn would rarely come between two requests.
	pause time.Duration
}

type waitLogKey struct{}

// lockInOrder is client.Lock, and reports the wait. It gives up about one wait in five. slots is 0 for
// a lock.
func (w *worker) lockInOrder(ctx context.Context, name string, slots uint32) (*client.Lease, error) {
	log := &waitLog{Wait: history.Wait{Process: name, Worker: w.Name, Slots: slots, BeganNs: w.nowNs()}}
	waiting, cancel := context.WithCancel(context.WithValue(ctx, waitLogKey{}, log))
	options := []client.LeaseOption{client.WithRenewInterval(shortRequest)}
	switch patience := w.drawTime(0, 2*shortRequest); w.draw(10) {
	case 0:
		defer time.AfterFunc(patience, cancel).Stop()
	case 1:
		// A limit of zero would be a plain claim, which need not keep the order.
		options = append(options, client.WithMaxWait(shortRequest+patience))
	case 2:
		options = nil // the default, with requests that are too long for the check
	case 3, 4:
		log.pause = shortRequest
	}
	if slots > 0 {
		options = append(options, client.WithSlots(int(slots)))
	}
	lease, err := client.Lock(waiting, w.client, name, LeaseTTL, options...)
	log.EndedNs, log.Canceled = w.nowNs(), err != nil && ctx.Err() == nil
	w.send(Message{Wait: &log.Wait})
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(lease.Context(), cancel)
	return lease, nil
}

// noteLockRequests is the interceptor that fills a [waitLog].
func (w *worker) noteLockRequests(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	log, logged := ctx.Value(waitLogKey{}).(*waitLog)
	acquire, acquires := response.(*pb.AcquireLockResponse)
	if !logged || !acquires || log.granted {
		return invoke(ctx, method, request, response, conn, options...)
	}
	if log.Place > 0 {
		time.Sleep(log.pause)
	}
	var trailer metadata.MD
	sentNs := w.nowNs()
	if err := invoke(ctx, method, request, response, conn, append(options, grpc.Trailer(&trailer))...); err != nil {
		log.Lapsed = true
		return err
	}
	info, _ := wire.AnswerFromTrailer(trailer) // without one, the term is 0 and the wait is not checked
	log.note(acquire.Outcome, info.Term, sentNs, w.nowNs())
	if !log.granted && !request.(*pb.AcquireLockRequest).KeepPlace {
		log.Lapsed = true
	}
	w.send(Message{Wait: &log.Wait})
	return nil
}

func (l *waitLog) note(outcome *pb.LockOutcome, term uint64, sentNs, returnedNs int64) {
	switch {
	case l.Term == 0:
		l.Term, l.Place = term, outcome.Place
		if l.Place > 0 {
			l.QueuedNs = returnedNs
		}
	case term != l.Term || returnedNs-l.SteadyNs >= placeGrace.Nanoseconds():
		l.Lapsed = true
	}
	l.granted = outcome.Acquired != nil
	switch {
	case l.granted && term == l.Term:
		l.Token, l.GrantedNs = outcome.Acquired.FencingToken, returnedNs
	case !l.Lapsed:
		l.SteadyNs = sentNs
	}
}
