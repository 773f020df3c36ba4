package httpapi

import (
	"context"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// transfers lists the methods for large values. A value is the whole body of its request or response,
// and the other arguments are in the query.
var transfers = map[string]func(*handler, context.Context, http.ResponseWriter, *http.Request, *wire.Call) error{
	"UploadValue": (*handler).uploadValue,
	"ReadValue":   (*handler).readValue,
}

// uploadValue serves Values.UploadValue.
func (h *handler) uploadValue(ctx context.Context, w http.ResponseWriter, r *http.Request, call *wire.Call) error {
	// Requiring this type also rules out HTML form posts.
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/octet-stream" || isEncoded(r) {
		return invalid("Content-Type", "send the value uncompressed, with the header Content-Type: application/octet-stream")
	}
	control, body := http.NewResponseController(w), http.MaxBytesReader(w, r.Body, registry.MaxValueBytes+1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	parts, drained := make(chan proto.Message), make(chan struct{})
	go func() {
		defer close(drained)
		defer close(parts)
		// It reads to the end even after an error, or a client that is still sending would see a
		// broken connection instead of the response.
		for part, err := (&pb.UploadValueRequest{UploadId: r.URL.Query().Get("upload_id")}), error(nil); err == nil; part = new(pb.UploadValueRequest) {
			_ = control.SetReadDeadline(time.Now().Add(readLimit)) // it fails only without a connection
			part.Data = make([]byte, wire.ValuePartBytes)
			var n int
			n, err = io.ReadFull(body, part.Data)
			part.Data = part.Data[:n]
			select {
			case parts <- part:
			case <-ctx.Done():
			}
		}
		_ = control.SetReadDeadline(time.Time{})
	}()
	var text []byte
	err := h.server.Stream(ctx, call.Service, call.Name, parts, func(response proto.Message) (err error) {
		text, err = appendAnswer(nil, response.ProtoReflect())
		return err
	})
	cancel()
	<-drained
	if err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, text)
	return nil
}

// readValue serves Values.ReadValue.
func (h *handler) readValue(ctx context.Context, w http.ResponseWriter, r *http.Request, call *wire.Call) error {
	at := new(pb.JobValueLocation)
	if err := readQuery(r, at.ProtoReflect()); err != nil {
		return err
	}
	begun := false
	err := h.server.Stream(ctx, call.Service, call.Name, only(&pb.ReadValueRequest{Location: at}), func(response proto.Message) error {
		part := response.(*pb.ReadValueResponse)
		if !begun {
			begun = true
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Content-Length", strconv.FormatUint(part.GetValue().GetSize(), 10))
		}
		if r.Method == http.MethodHead {
			return errHeadersOnly
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeLimit)) // it fails only without a connection
		_, err := w.Write(part.GetData())
		return err
	})
	// After the headers, a body that is shorter than announced tells the client of an error.
	if begun {
		return nil
	}
	return err
}
