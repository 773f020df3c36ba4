package jobapi

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/timeskip"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// SkipTime implements [pb.JobsServer].
func (s *Service) SkipTime(ctx context.Context, in *pb.SkipTimeRequest) (*pb.SkipTimeResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if s.skipper == nil {
		return nil, invalid("total_ms", "this cluster runs in real time: start one with `holdfast dev --time-skipping`")
	}
	if err := checkWait(in.WaitMs); err != nil {
		return nil, err
	}
	var progress timeskip.Progress
	if in.TotalMs != nil {
		var err error
		progress, err = s.skipper.Until(ctx, *in.TotalMs, in.Force, time.Duration(in.WaitMs)*time.Millisecond)
		if err != nil {
			return nil, err
		}
	}
	return &pb.SkipTimeResponse{NowMs: s.node.NowMs(), SkippedMs: s.node.SkippedMs(), Done: progress.Done, BlockedBy: progress.BlockedBy}, nil
}

// skipWhileAwaiting skips time for a caller that awaits a job, until stop is called.
func (s *Service) skipWhileAwaiting(ctx context.Context, id string) (stop func()) {
	if s.skipper == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.skipper.UntilFinished(ctx, id)
	}()
	return func() {
		cancel()
		<-stopped
	}
}
