package transport

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// adminService implements the Admin service.
type adminService struct {
	pb.UnimplementedAdminServer
	backend Backend
	// sendWait is how long a client may leave a backup chunk unread. The node holds the
	// point-in-time state in memory until the backup finishes.
	sendWait time.Duration
}

func (s *adminService) ClusterStatus(ctx context.Context, _ *pb.ClusterStatusRequest) (*pb.ClusterStatusResponse, error) {
	status, err := s.backend.ClusterStatus(ctx)
	if !seesCredentials(callerOf(ctx)) {
		for i := range status.Members {
			status.Members[i].Credentials = nil
		}
		status.Findings = slices.DeleteFunc(status.Findings, func(f registry.Finding) bool {
			return f.Node == "" && (f.Check == "token" || f.Check == "certificate")
		})
	}
	return wire.ClusterStatusResponse(status), err
}

// seesCredentials reports whether a caller watches over the whole cluster, and so may learn the names
// of other callers.
func seesCredentials(caller *registry.Caller) bool {
	watchers := []registry.Role{registry.RoleOperator, registry.RoleObserver, registry.RoleMonitor}
	return caller == nil || slices.Contains(watchers, caller.Role) && !caller.Restricted()
}

func (s *adminService) SaveBackup(_ *pb.SaveBackupRequest, stream grpc.ServerStreamingServer[pb.SaveBackupResponse]) error {
	options := registry.OptionsFrom(stream.Context())
	options.BackupFormat = wire.BackupFormatFrom(stream.Context())
	ctx, cancel := context.WithCancelCause(registry.WithOptions(stream.Context(), options))
	defer cancel(nil)
	saved := make(chan error, 1)
	// Send blocks on a client that is not reading until this handler returns.
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				saved <- registry.Errorf(registry.CodeInternal, registry.Fields{}, "the backup panicked: %v", cause)
			}
		}()
		saved <- s.backend.SaveBackup(ctx, func(part registry.BackupPart) error {
			unread := time.AfterFunc(s.sendWait, func() {
				cancel(registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "stream"},
					"backup aborted because the client read nothing for %v: start it again", s.sendWait))
			})
			defer unread.Stop()
			return stream.Send(&pb.SaveBackupResponse{Data: part.Data, Processes: part.Processes, AllProcesses: part.AllProcesses})
		})
	}()
	var err error
	select {
	case err = <-saved:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	var refusal *registry.Error
	if err != nil && !errors.As(err, &refusal) {
		err = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "backup interrupted, start it again on any node: %v", err)
	}
	return wire.ErrorToStatus(err)
}

// nodeService implements the Node service.
type nodeService struct {
	pb.UnimplementedNodeServer
	backend NodeBackend
}

func (s *nodeService) CurrentTerm(context.Context, *pb.CurrentTermRequest) (*pb.CurrentTermResponse, error) {
	return &pb.CurrentTermResponse{Term: s.backend.CurrentTerm()}, nil
}

func (s *nodeService) NodeStatus(ctx context.Context, _ *pb.NodeStatusRequest) (*pb.NodeStatusResponse, error) {
	status, err := s.backend.NodeStatus(ctx)
	return &pb.NodeStatusResponse{Status: wire.NodeStatusToPB(status)}, err
}

func (s *nodeService) StateHash(ctx context.Context, in *pb.StateHashRequest) (*pb.StateHashResponse, error) {
	hash, err := s.backend.StateHash(ctx, in.GetIndex())
	return &pb.StateHashResponse{Hash: hash}, err
}

func (s *nodeService) ReadIndex(ctx context.Context, _ *pb.ReadIndexRequest) (*pb.ReadIndexResponse, error) {
	index, err := s.backend.ReadIndex(ctx)
	return &pb.ReadIndexResponse{Index: index}, err
}

// signInBackend is implemented by a [NodeBackend] that accepts the ID tokens of people.
type signInBackend interface {
	SignIn(ctx context.Context, idToken string) error
}

func (s *nodeService) SignIn(ctx context.Context, in *pb.SignInRequest) (*pb.SignInResponse, error) {
	backend, err := offered[signInBackend](s.backend)
	if err != nil {
		return nil, err
	}
	return new(pb.SignInResponse), backend.SignIn(ctx, in.GetIdToken())
}
