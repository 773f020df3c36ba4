package wire

import (
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// StreamWritesToPB encodes the arguments of WriteStreams.
func StreamWritesToPB(writes []registry.StreamWrite) *pb.WriteStreamsRequest {
	return &pb.WriteStreamsRequest{Writes: rows(writes, func(out *pb.JobStreamWrite, in *registry.StreamWrite) {
		out.Lease = &pb.JobLease{JobId: in.ProcessID, Token: in.Fence.LeaseToken, FencingToken: in.Fence.FencingToken}
		out.Sequence = in.Sequence
		out.Texts = rows(in.Texts, func(out *pb.JobStreamText, in *registry.StreamText) {
			out.Stream, out.Source, out.First, out.Text = in.Stream, in.Source, in.First, in.Text
		})
	})}
}

// StreamWritesFromPB decodes the arguments of WriteStreams.
func StreamWritesFromPB(request *pb.WriteStreamsRequest) []registry.StreamWrite {
	writes := make([]registry.StreamWrite, len(request.GetWrites()))
	for i, m := range request.GetWrites() {
		lease := m.GetLease()
		writes[i] = registry.StreamWrite{
			ProcessID: lease.GetJobId(), Fence: registry.Fence{LeaseToken: lease.GetToken(), FencingToken: lease.GetFencingToken()},
			Sequence: m.GetSequence(), Texts: make([]registry.StreamText, len(m.GetTexts())),
		}
		for j, t := range m.GetTexts() {
			writes[i].Texts[j] = registry.StreamText{Stream: t.GetStream(), Source: t.GetSource(), First: t.GetFirst(), Text: t.GetText()}
		}
	}
	return writes
}

// StreamPageToPB encodes the result of ReadStream.
func StreamPageToPB(page registry.StreamPage) *pb.ReadStreamResponse {
	return &pb.ReadStreamResponse{
		Cursor: page.Cursor, State: pb.ProcessState(page.State), Streams: page.Streams,
		Chunks: rows(page.Chunks, func(out *pb.JobStreamChunk, in *registry.StreamChunk) {
			out.Text, out.Source, out.Reset_, out.Gap, out.Cursor = in.Text, in.Source, in.Reset, in.Gap, in.Cursor
		}),
	}
}

// StreamPageFromPB decodes the result of ReadStream.
func StreamPageFromPB(m *pb.ReadStreamResponse) registry.StreamPage {
	page := registry.StreamPage{Cursor: m.GetCursor(), State: registry.ProcessState(m.GetState()), Streams: m.GetStreams()}
	for _, c := range m.GetChunks() {
		page.Chunks = append(page.Chunks, registry.StreamChunk{Text: c.GetText(), Source: c.GetSource(), Reset: c.GetReset_(), Gap: c.GetGap(), Cursor: c.GetCursor()})
	}
	return page
}
