package integration_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestAWrongPortOrCertificateIsNamed(t *testing.T) {
	issue := func(name, role string) certs.Files {
		t.Helper()
		dir := t.TempDir()
		ca, err := certs.NewAuthority()
		if err != nil {
			t.Fatal(err)
		}
		files := certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "own.pem"), Key: filepath.Join(dir, "own-key.pem")}
		own, err := ca.Issue(certs.Subject{Name: name, Role: role}, []string{"127.0.0.1"}, time.Hour)
		if err == nil {
			err = own.Create(files.Cert, files.Key)
		}
		if err == nil {
			err = ca.Pair().Create(files.CA, filepath.Join(dir, "ca-key.pem"))
		}
		if err != nil {
			t.Fatal(err)
		}
		return files
	}
	start := func(files certs.Files) (grpc, http string) {
		t.Helper()
		cluster := nodetest.New(t, 1, func(c *node.Config) { c.TLS, c.HTTPAddr = files, "127.0.0.1:0" })
		cluster.StartNode(0, cluster.Dir(0))
		return cluster.Nodes[0].Addr(), cluster.Nodes[0].HTTPAddr()
	}
	files, foreign := issue("n1", certs.RoleNode), issue("other", certs.RoleOperator)
	plain, plainHTTP := start(certs.Files{})
	secure, secureHTTP := start(files)
	for _, test := range []struct {
		name, addr string
		ca         string
		says       string
	}{
		{"HTTP", plainHTTP, "", " speaks HTTP: use the port of the node's --addr"},
		{"HTTPWithTLS", secureHTTP, files.CA, " speaks HTTP: use the port of the node's --addr"},
		{"HTTPWithTLSAndNoCA", secureHTTP, "", " closed the connection immediately: if the cluster uses TLS, set its CA certificate"},
		{"NoCA", secure, "", " requires TLS: set the cluster's CA certificate"},
		{"ACAForNoCertificates", plain, files.CA, " rejected the TLS handshake: omit the CA if the cluster does not use TLS"},
		{"ACAAndHTTP", plainHTTP, files.CA, " speaks HTTP without TLS: use the port of the node's --addr"},
		{"AnotherCA", secure, foreign.CA, " has a certificate that is not signed by the configured CA"},
	} {
		t.Run(test.name, func(t *testing.T) {
			options := []client.Option{client.WithRetryTimeout(0)}
			if test.ca != "" {
				options = append(options, client.WithTLS(client.TLSFiles{CA: test.ca}))
			}
			c, err := client.Dial([]string{test.addr}, options...)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err = c.GetProcess(t.Context(), "p"); registry.CodeOf(err) != registry.CodeNoLeader || !strings.Contains(err.Error(), test.addr+test.says) {
				t.Errorf("%v, want %q", err, test.addr+test.says)
			}
		})
	}
}
