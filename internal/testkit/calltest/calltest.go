// Package calltest sends any bytes to any call of a node with certificates, without the checks and
// retries of a client.
package calltest

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// Caller calls one node. Its methods return a [*registry.Error] if the node has responded with one.
type Caller struct {
	Conn *grpc.ClientConn
	Web  *http.Client
	// URL is the node's HTTP origin.
	URL string
	// Token is sent unless it is empty.
	Token string
}

// Dial returns a caller that presents the certificate in files, if there is one.
func Dial(t testing.TB, addr, httpAddr string, files certs.Files) Caller {
	t.Helper()
	source, err := certs.Open(certs.Files{CA: files.CA})
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{RootCAs: source.Roots()}
	if files.Cert != "" {
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		if err != nil {
			t.Fatal(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithInitialWindowSize(64<<10), // so that an unread response stays in the node
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(bytesCodec{encoding.GetCodecV2(protocodec.Name)}), grpc.MaxCallRecvMsgSize(wire.MaxMessageBytes)))
	if err != nil {
		t.Fatal(err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: config, MaxIdleConnsPerHost: 64}}
	t.Cleanup(func() {
		conn.Close()
		web.CloseIdleConnections()
	})
	return Caller{Conn: conn, Web: web, URL: "https://" + httpAddr}
}

// With returns a caller that sends a token over the same connections.
func (c Caller) With(token string) Caller {
	c.Token = token
	return c
}

// bytesCodec sends a byte slice as it is, and discards a response that is read into nil.
type bytesCodec struct{ encoding.CodecV2 }

func (c bytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	if encoded, ok := v.([]byte); ok {
		return mem.BufferSlice{mem.SliceBuffer(encoded)}, nil
	}
	return c.CodecV2.Marshal(v)
}

func (c bytesCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if v == nil {
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

// Open starts a gRPC call of any type, and sends a request, which is a message or its bytes.
func (c Caller) Open(ctx context.Context, method string, request any, options ...grpc.CallOption) (grpc.ClientStream, error) {
	if c.Token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.Token)
	}
	stream, err := c.Conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method, options...)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(request); err != nil && err != io.EOF { // after EOF, RecvMsg has the error
		return nil, err
	}
	return stream, stream.CloseSend()
}

// GRPC makes a call, and waits for its first response.
func (c Caller) GRPC(ctx context.Context, method string, request any, options ...grpc.CallOption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Open(ctx, method, request, options...)
	if err == nil {
		err = stream.RecvMsg(nil)
	}
	if err == io.EOF { // a stream without messages
		return nil
	}
	return FromStatus(err)
}

// Pipelined makes a call through a pipeline of its own.
func (c Caller) Pipelined(ctx context.Context, method string, request []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	calls := &pb.CarryRequest{Calls: []*pb.CarriedCall{{Id: 1, Method: method, Request: request}}}
	stream, err := c.Open(ctx, pb.Pipeline_Carry_FullMethodName, calls)
	var response pb.CarryResponse
	for err == nil && len(response.GetAnswers()) == 0 {
		err = stream.RecvMsg(&response)
	}
	if err != nil {
		return FromStatus(err)
	}
	if failure := response.GetAnswers()[0].GetError(); failure != nil {
		return wire.ErrorFromPB(failure)
	}
	return nil
}

// FromStatus returns the node's error in a gRPC status, or else err.
func FromStatus(err error) error {
	if refused, ok := wire.ErrorFromStatus(err); ok {
		return refused
	}
	return err
}

// HTTP posts a body to a call of the HTTP API. It reads no more than the status of a stream.
func (c Caller) HTTP(ctx context.Context, name string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL+"/api/v1/"+name, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if name == "UploadValue" {
		request.Header.Set("Content-Type", "application/octet-stream")
	}
	_, err = c.Do(request)
	return err
}

// Do sends an HTTP request, and returns the body of its response unless that is a stream.
func (c Caller) Do(request *http.Request) ([]byte, error) {
	if c.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.Token)
	}
	response, err := c.Web.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.Header.Get("Content-Type") == "text/event-stream" {
		return nil, nil
	}
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode == http.StatusOK {
		return body, err
	}
	var failure struct{ Code, Message string }
	if json.Unmarshal(body, &failure) != nil {
		return nil, fmt.Errorf("%s: %.200s", response.Status, body)
	}
	return nil, registry.Errorf(registry.CodeByName(failure.Code), registry.Fields{}, "%s", failure.Message)
}
