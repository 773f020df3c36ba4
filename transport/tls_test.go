package transport

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// TestANodeHearsWhyItsCertificateIsRefused: TLS alone would say "bad certificate".
func TestANodeHearsWhyItsCertificateIsRefused(t *testing.T) {
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	if err := authority.Pair().Create(file("ca"), file("ca-key")); err != nil {
		t.Fatal(err)
	}
	node := func(id, role string) *testNode {
		files := certs.Files{CA: file("ca"), Cert: file(id), Key: file(id + "-key")}
		pair, err := authority.Issue(certs.Subject{Name: id, Role: role}, nil, time.Hour)
		if err == nil {
			err = pair.Create(files.Cert, files.Key)
		}
		if err != nil {
			t.Fatal(err)
		}
		source, err := certs.Open(files)
		if err != nil {
			t.Fatal(err)
		}
		return newTestNode(t, id, func(c *Config) { c.Certificates = source })
	}
	sound, wrong := node("n1", certs.RoleNode), node("n2", certs.RoleApp)
	err = wrong.Meet(t.Context(), "n1", sound.address())
	mustFailWith(t, err, `node "n1" reported`, `the certificate of "n2" has the role app, not node`)
	err = sound.Meet(t.Context(), "n2", wrong.address())
	mustFailWith(t, err, "rejected by this node", "has the role app")
}
