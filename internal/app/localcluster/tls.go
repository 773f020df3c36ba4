package localcluster

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// authority is the cluster's certificate authority.
type authority struct {
	*certs.Authority
	dir string
}

func newAuthority(dir string) (*authority, error) {
	made, err := certs.NewAuthority()
	if err != nil {
		return nil, err
	}
	a := &authority{made, dir}
	return a, errors.Join(os.MkdirAll(dir, 0o750), made.Pair().Create(a.path("ca"), a.path("ca-key")))
}

func (a *authority) path(name string) string { return filepath.Join(a.dir, name+".pem") }

// issue creates a certificate for name, unless one exists.
func (a *authority) issue(name, role string, life time.Duration, hosts ...string) (certs.Files, error) {
	files := certs.Files{CA: a.path("ca"), Cert: a.path(name), Key: a.path(name + "-key")}
	if _, err := os.Stat(files.Cert); err == nil {
		return files, nil
	}
	pair, err := a.Issue(certs.Subject{Name: name, Role: role}, hosts, life)
	if err != nil {
		return files, err
	}
	return files, pair.Create(files.Cert, files.Key)
}

// secure issues a node's certificate and adds its TLS flags.
func (c *Cluster) secure(n *Node) error {
	if c.authority == nil {
		return nil
	}
	hosts := []string{"127.0.0.1"}
	for _, addr := range []string{n.Addr, n.Bind} {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return err
		}
		hosts = append(hosts, host)
	}
	files, err := c.authority.issue(n.ID, certs.RoleNode, certs.DefaultLife, hosts...)
	if err != nil {
		return err
	}
	n.args = append(n.args, "--tls-ca", files.CA, "--tls-cert", files.Cert, "--tls-key", files.Key)
	source, err := certs.Open(certs.Files{CA: files.CA})
	n.tls = &tls.Config{RootCAs: source.Roots()}
	return err
}

// Certificate issues a client certificate. It requires [Options.TLS].
func (c *Cluster) Certificate(name, role string, life time.Duration) (client.TLSFiles, error) {
	files, err := c.authority.issue(name, role, life)
	return client.TLSFiles(files), err
}

// Forge issues a client certificate from a CA that the cluster does not trust.
func (c *Cluster) Forge(name, role string) (client.TLSFiles, error) {
	foreign, err := certs.NewAuthority()
	if err != nil {
		return client.TLSFiles{}, err
	}
	dir, err := os.MkdirTemp(c.authority.dir, "foreign-")
	if err != nil {
		return client.TLSFiles{}, err
	}
	forger := &authority{foreign, dir}
	files, err := forger.issue(name, role, certs.DefaultLife)
	if err != nil {
		return client.TLSFiles{}, err
	}
	// The client trusts both CAs, so that it is the cluster that rejects the connection.
	both := append(slices.Clone(c.authority.Pair().Cert), foreign.Pair().Cert...)
	return client.TLSFiles(files), os.WriteFile(files.CA, both, 0o600)
}

// Credentials returns the client option for an operator's certificate, or a no-op without
// [Options.TLS].
func (c *Cluster) Credentials() client.Option {
	if c.authority == nil {
		return client.WithDialOptions()
	}
	files, err := c.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	if err != nil {
		panic(fmt.Sprintf("issue operator certificate: %v", err))
	}
	return client.WithTLS(files)
}
