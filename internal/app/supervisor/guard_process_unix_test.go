//go:build unix

package supervisor

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	RunGuardIfRequested()
	os.Exit(m.Run())
}

// stalledLease is never lost, but its supervisor stalls after the first deadline.
type stalledLease struct {
	t     *testing.T
	trust time.Duration
	asked atomic.Bool
}

func (*stalledLease) Lost() <-chan struct{} { return nil }
func (*stalledLease) Err() error            { return nil }

func (l *stalledLease) TrustLeft() time.Duration {
	if l.asked.Swap(true) {
		<-l.t.Context().Done()
	}
	return l.trust
}

func TestGuard_TerminatesTheCommandOfAStalledSupervisor(t *testing.T) {
	start := func() *Process {
		p, err := Start(Command{Args: []string{"sleep", "30"}, OwnGroup: true, Lease: &stalledLease{t: t, trust: time.Hour}, StopTime: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if code, err := start().WaitContext(t.Context(), time.Hour); code != 128+int(syscall.SIGTERM) || !errors.Is(err, errOverdue) {
		t.Errorf("WaitContext returned %d, %v", code, err)
	}
	if _, err := start().Wait(nil); !errors.Is(err, errOverdue) {
		t.Errorf("Wait returned %v", err)
	}
}

func TestGuard_StartsNoCommandAfterTheDeadline(t *testing.T) {
	_, err := Start(Command{Args: []string{"true"}, Lease: &stalledLease{t: t}})
	if err == nil || !strings.Contains(err.Error(), "may have expired") {
		t.Errorf("the error is %v", err)
	}
}
