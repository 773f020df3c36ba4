package fsm

import (
	"reflect"
	"testing"
)

// TestFingerprintsNeverChange: a retry may reach a leader of a later version.
func TestFingerprintsNeverChange(t *testing.T) {
	var all []byte
	for kind := range KindRevokeToken {
		if known, ok := kinds[kind]; ok && known.format <= 2 {
			body := known.body()
			fillFormat(reflect.ValueOf(body).Elem(), 2, 0)
			all = appendMsgpack(all, fingerprintOf(Command{Body: body}))
		}
	}
	if sum := fingerprintOf(Command{Body: &Tick{}, Call: string(all)}); sum != 0x11f8934c {
		t.Errorf("the checksum of the fingerprints is %#x", sum)
	}
}
