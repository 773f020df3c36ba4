package wire

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/registry"
)

// Metadata keys for what the caller has observed of the cluster named by [ClusterKey]. They are
// ignored without that key.
const (
	// PositionKey carries comma-separated positions of the form "REVISION.WORD", where WORD is the
	// history ID.
	PositionKey = "holdfast-position"
	// FencingKey carries the highest observed fencing token.
	FencingKey = "holdfast-fencing-token"
)

// maxPositions limits the positions in a request. The Go client sends eight.
const maxPositions = 32

// AppendSeen adds a client's observed positions and fencing token to its metadata.
func AppendSeen(to map[string]string, seen registry.Seen) {
	if len(seen.Positions) == 0 {
		return
	}
	text := make([]byte, 0, 40*len(seen.Positions))
	for i, p := range seen.Positions {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendUint(text, p.Revision, 10)
		text = strconv.AppendUint(append(text, '.'), p.Word, 10)
	}
	to[PositionKey] = string(text)
	if seen.FencingToken > 0 {
		to[FencingKey] = strconv.FormatUint(seen.FencingToken, 10)
	}
}

// SeenFrom returns what the caller has observed, or nil if it sent nothing. Errors:
// InvalidArgument.
func SeenFrom(ctx context.Context) (*registry.Seen, error) {
	positions := metadata.ValueFromIncomingContext(ctx, PositionKey)
	if len(positions) == 0 || len(metadata.ValueFromIncomingContext(ctx, ClusterKey)) == 0 {
		return nil, nil
	}
	seen, err := new(registry.Seen), error(nil)
	for _, values := range positions {
		for value := range strings.SplitSeq(values, ",") {
			revision, word, _ := strings.Cut(strings.TrimSpace(value), ".")
			p := registry.Position{Revision: number(revision, &err), Word: number(word, &err)}
			if err != nil || len(seen.Positions) == maxPositions {
				return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: PositionKey},
					"%s must be at most %d comma-separated positions of the form REVISION.WORD, as returned in responses", PositionKey, maxPositions)
			}
			seen.Positions = append(seen.Positions, p)
		}
	}
	for _, value := range metadata.ValueFromIncomingContext(ctx, FencingKey) {
		seen.FencingToken = max(seen.FencingToken, number(value, &err))
		if err != nil {
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: FencingKey}, "%s must be a number", FencingKey)
		}
	}
	return seen, nil
}

func number(text string, failed *error) uint64 {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		*failed = err
	}
	return n
}
