package wire

import (
	"context"
	"net/url"
	"strconv"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// MaxMessageBytes bounds each gRPC message in both directions. Spec A16.
const MaxMessageBytes = 16 << 20

// StreamWindow and ConnWindow are how much may be on its way in a call and in a
// connection until the receiver has read it. With windows of its own gRPC goes on
// measuring the connection, which costs a small call a twelfth of its time.
const (
	StreamWindow = 1 << 20
	ConnWindow   = 4 << 20
)

// AnswerKey is the trailer with the answer info. All calls have it, also failed
// ones. The suffix -bin allows binary values.
const AnswerKey = "holdfast-answer-bin"

// ClusterKey is the metadata with the id of the cluster that the caller
// expects.
const ClusterKey = "holdfast-cluster"

// backupFormatKey is the metadata with CallOptions.BackupFormat. It is no field of the request,
// because older nodes reject unknown fields.
const backupFormatKey = "holdfast-backup-format"

// AppendBackupFormat adds the newest format that the caller reads to the metadata of a call.
func AppendBackupFormat(ctx context.Context, format uint32) context.Context {
	if format == 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, backupFormatKey, strconv.FormatUint(uint64(format), 10))
}

// BackupFormatFrom returns the newest format that the caller reads, or 0 if it does not say.
func BackupFormatFrom(ctx context.Context) uint32 {
	for _, value := range metadata.ValueFromIncomingContext(ctx, backupFormatKey) {
		if format, err := strconv.ParseUint(value, 10, 32); err == nil {
			return uint32(format)
		}
	}
	return 0
}

// AuthorKey is the metadata with CallOptions.Author, escaped as in a URL.
const AuthorKey = "holdfast-author"

// AppendAuthor adds an author to the metadata of a call.
func AppendAuthor(ctx context.Context, author string) context.Context {
	if author == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, AuthorKey, url.PathEscape(rules.CutText(author, registry.MaxAuthorBytes)))
}

// AuthorFrom returns who makes a call as he says himself, "" if he does not say it.
func AuthorFrom(ctx context.Context) string {
	for _, value := range metadata.ValueFromIncomingContext(ctx, AuthorKey) {
		if author, err := url.PathUnescape(value); err == nil && utf8.ValidString(author) {
			return rules.CutText(author, registry.MaxAuthorBytes)
		}
	}
	return ""
}

func ReadLevelToPB(level registry.ReadLevel) pb.ReadLevel {
	switch level {
	case registry.Linearizable:
		// The default takes no bytes.
		return pb.ReadLevel_READ_LEVEL_UNSPECIFIED
	case registry.Stale:
		return pb.ReadLevel_READ_LEVEL_STALE
	default:
		return -1 // the server refuses it
	}
}

func ReadLevelFromPB(level pb.ReadLevel) (registry.ReadLevel, error) {
	switch level {
	case pb.ReadLevel_READ_LEVEL_UNSPECIFIED, pb.ReadLevel_READ_LEVEL_LINEARIZABLE:
		return registry.Linearizable, nil
	case pb.ReadLevel_READ_LEVEL_STALE:
		return registry.Stale, nil
	default:
		var d decoder
		d.refuse("read_level", unknownNumber(level))
		return registry.Linearizable, d.failure()
	}
}

// AnswerTrailer returns the trailer with the answer info, for grpc.SetTrailer.
func AnswerTrailer(info registry.AnswerInfo) metadata.MD {
	// Only a text that is not UTF-8 could fail, and no node has such a name.
	text, _ := proto.Marshal(answerInfoToPB(&info))
	return metadata.MD{AnswerKey: []string{string(text)}}
}

// AnswerFromTrailer returns false if there is no answer info, because no node
// answered.
func AnswerFromTrailer(trailer metadata.MD) (registry.AnswerInfo, bool) {
	values := trailer[AnswerKey]
	if len(values) == 0 {
		return registry.AnswerInfo{}, false
	}
	var m pb.AnswerInfo
	if err := proto.Unmarshal([]byte(values[len(values)-1]), &m); err != nil {
		return registry.AnswerInfo{}, false
	}
	return new(decoder).answerInfo(&m), true
}
