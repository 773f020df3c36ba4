package transport

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func TestPagesOfOneCallerComeInTurn(t *testing.T) {
	node, backend := serveClients(t, Limits{})
	to := newCallTo(t, node.address())
	arrived, answer := make(chan struct{}, 2*pagesPerCaller), make(chan struct{})
	backend.set(nil, func(context.Context) {
		arrived <- struct{}{}
		<-answer
	})
	answers := make(chan error, 2*pagesPerCaller)
	for range cap(answers) {
		go func() {
			_, err := to.registry().ListProcesses(within(t), &pb.ListProcessesRequest{})
			answers <- err
		}()
	}
	for range pagesPerCaller {
		<-arrived
	}
	backend.set(nil, nil)
	if _, err := to.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"}); err != nil {
		t.Errorf("a short call beside them: %v", err)
	}
	if n := len(backend.taken()); n != pagesPerCaller+1 {
		t.Errorf("the backend got %d calls", n)
	}
	close(answer)
	for range cap(answers) {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
}

// TestUnreadPagesKeepTheirTurn has a client that takes no answers, until it is gone.
func TestUnreadPagesKeepTheirTurn(t *testing.T) {
	node, backend := serveClients(t, Limits{})
	arrived := make(chan struct{}, pagesPerCaller+1)
	backend.set(nil, func(context.Context) { arrived <- struct{}{} })
	conn := dialTCP(t, node.address())
	caller := newRawCaller(conn)
	caller.method = pb.Registry_ListProcesses_FullMethodName
	caller.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	for range pagesPerCaller {
		caller.framer.WriteData(caller.begin(0, 0), true, nil)
		<-arrived
	}
	listed := make(chan error, 1)
	go func() {
		_, err := newCallTo(t, node.address()).registry().ListProcesses(within(t), &pb.ListProcessesRequest{})
		listed <- err
	}()
	if _, err := newCallTo(t, node.address()).registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"}); err != nil {
		t.Error(err)
	}
	<-arrived // the short call
	select {
	case err := <-listed:
		t.Errorf("a page beside %d unread ones: %v", pagesPerCaller, err)
	default:
	}
	conn.Close()
	if err := <-listed; err != nil {
		t.Error(err)
	}
}

// revocableToken accepts any secret until it is revoked.
type revocableToken struct{ revoked atomic.Bool }

func (r *revocableToken) TokenOf(string) *registry.Token {
	if r.revoked.Load() {
		return nil
	}
	return &registry.Token{Role: registry.RoleApp}
}

func (*revocableToken) CatchUp(context.Context) error { return nil }

func TestPageLimiter_TokenRevokedWhileQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		token := new(revocableToken)
		limiter := newPageLimiter(newCPUSlots(), &authGate{callers: token})
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(tokenKey, "Bearer secret"))
		var release func()
		for range pagesPerCaller {
			release, _ = limiter.take(ctx, callerOfCall(ctx))
		}
		go func() {
			synctest.Wait()
			token.revoked.Store(true)
			release()
		}()
		_, err := limiter.wait(ctx, new(pb.ListProcessesRequest), nil, func(context.Context, any) (any, error) {
			return nil, registry.Errorf(registry.CodeInternal, registry.Fields{}, "the page was read")
		})
		if registry.CodeOf(err) != registry.CodeOverloaded {
			t.Errorf("got %v, want the error of a timeout", err)
		}
	})
}
