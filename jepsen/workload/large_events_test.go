//go:build slow

package workload

import (
	"bytes"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestOnlyARightPadIsLeftOutOfTheHistory(t *testing.T) {
	short := registry.JSON(`{"by":"c1","count":1,"pad":""}`)
	sent := withPad(model.AppendEvent{Request: registry.ProcessEventAppendRequest{Payload: short}}).(model.AppendEvent).Request.Payload
	if len(sent) != len(short)+padBytes {
		t.Fatalf("%d bytes are sent", len(sent))
	}
	spoilt := bytes.Clone(sent)
	spoilt[padBytes/2] ^= 1
	got := withoutPads(model.Answer{Events: []registry.ProcessEvent{{Payload: sent}, {Payload: spoilt}}}).Events
	if !bytes.Equal(got[0].Payload, short) || !bytes.Equal(got[1].Payload, spoilt) {
		t.Errorf("recorded: %.50s and %.50s", got[0].Payload, got[1].Payload)
	}
}
