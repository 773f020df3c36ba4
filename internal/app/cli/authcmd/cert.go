package authcmd

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/fileowner"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

func Cert(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("cert", "Create and rotate mTLS certificates for nodes and clients",
		`Creates mTLS certificates for a cluster that has no CA of its own. Nodes and clients
load them with --tls-ca, --tls-cert and --tls-key, and reload them when the files change.
These commands work only on local files and do not contact a cluster.`,
		`  holdfast cert init --dir certs --nodes n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  holdfast cert issue --dir certs --client mail --role app
  holdfast cert show certs/*.pem`,
		g.certInit(), g.certIssue(), g.certShow())
}

// caName is the name of the files of the CA.
const caName = "ca"

// certDirectory is the directory of a CA, with the files that the command reports.
type certDirectory struct {
	path string
	days uint
	ttl  time.Duration
	made []certFile
}

// certFile is a file as init and issue show it.
type certFile struct {
	File string `json:"file"`
	// Made is false if the file was there before.
	Made bool `json:"made"`
	// For says who needs it.
	For string `json:"for"`
}

func bindCertDirectory(cmd *cobra.Command) *certDirectory {
	dir := &certDirectory{}
	cmd.Flags().StringVar(&dir.path, "dir", "", "`directory` that holds the CA and the certificates")
	cmd.Flags().UintVar(&dir.days, "days", uint(certs.DefaultLife/day), "validity of node and client certificates, in `days`")
	cmd.Flags().DurationVar(&dir.ttl, "ttl", 0, "validity as a duration instead of --days, for example 8h")
	cmd.MarkFlagsMutuallyExclusive("days", "ttl")
	cmdline.Require(cmd, "dir")
	return dir
}

const day = 24 * time.Hour

func (f *certDirectory) checkValidity() error {
	const limit = uint(certs.AuthorityLife / day)
	switch {
	case f.ttl < 0 || f.ttl > certs.AuthorityLife:
		return cmdline.Usagef("--ttl", "--ttl must be positive and at most %v, got %v", certs.AuthorityLife, f.ttl)
	case f.days < 1 || f.days > limit:
		return cmdline.Usagef("--days", "--days must be between 1 and %d, got %d", limit, f.days)
	case f.ttl == 0:
		f.ttl = time.Duration(f.days) * day
	}
	return nil
}

func (f *certDirectory) paths(name string) (cert, key string) {
	return filepath.Join(f.path, name+".pem"), filepath.Join(f.path, name+"-key.pem")
}

// present tells whether the files of a name are there. One without the other is
// an error.
func (f *certDirectory) present(name string) (bool, error) {
	cert, key := f.paths(name)
	_, certErr := os.Stat(cert)
	_, keyErr := os.Stat(key)
	switch {
	case certErr == nil && keyErr == nil:
		return true, nil
	case errors.Is(certErr, os.ErrNotExist) && errors.Is(keyErr, os.ErrNotExist):
		return false, nil
	case errors.Is(certErr, os.ErrNotExist):
		return false, fmt.Errorf("%s exists without %s: restore the missing file, or move the other one away", key, cert)
	case errors.Is(keyErr, os.ErrNotExist):
		return false, fmt.Errorf("%s exists without %s: restore the missing file, or move the other one away", cert, key)
	default:
		return false, errors.Join(certErr, keyErr)
	}
}

func (f *certDirectory) list(made bool, name, certFor, keyFor string) {
	cert, key := f.paths(name)
	f.made = append(f.made, certFile{cert, made, certFor}, certFile{key, made, keyFor})
}

// issue makes a certificate, over an earlier one only if renew is set.
func (f *certDirectory) issue(ca *certs.Authority, subject certs.Subject, hosts []string, renew bool) error {
	pair, err := ca.Issue(subject, hosts, f.ttl)
	if err != nil {
		return err
	}
	write := pair.Create
	if renew {
		write = pair.Replace
	}
	if err := fileowner.AsOwner(f.path, func() error { return write(f.paths(subject.Name)) }); err != nil {
		return err
	}
	f.listIssued(true, subject)
	return nil
}

func (f *certDirectory) listIssued(made bool, subject certs.Subject) {
	who := "client " + subject.Name + ", role " + subject.Role
	if subject.Role == certs.RoleNode {
		who = "node " + subject.Name
	}
	f.list(made, subject.Name, who+": its --tls-cert", who+": its --tls-key; keep it private")
}

func (g *group) certInit() *cobra.Command {
	var nodes []string
	cmd := &cobra.Command{
		Use:   "init --dir DIR --nodes ID=HOST,...",
		Short: "Create a CA, and certificates for the initial nodes and an operator",
		Long: `Creates a CA, a certificate for each node, and a client certificate with the operator
role, which has full access. It never overwrites a file: a second run adds what is
missing.

HOST is the DNS name or IP address at which clients reach a node. It may have a port, as
in --peers. List a node twice to give it two hosts. Anyone with ca-key.pem can issue
certificates: keep it private, and never copy it to a node.`,
		Example: `  holdfast cert init --dir certs --nodes n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  holdfast cert init --dir certs --nodes n1=localhost,n2=localhost,n3=localhost`,
		Args: cobra.NoArgs,
	}
	dir := bindCertDirectory(cmd)
	cmdline.BindList(cmd.Flags(), &nodes, "nodes", nil, "comma-separated `nodes`, each as id=host")
	cmdline.Require(cmd, "nodes")
	cmd.RunE = func(*cobra.Command, []string) error {
		wanted, err := parseCertNodes("--nodes", nodes)
		if err != nil {
			return err
		}
		if err := dir.checkValidity(); err != nil {
			return err
		}
		if err := fileowner.AsOwner(dir.path, func() error { return os.MkdirAll(dir.path, 0o700) }); err != nil {
			return err
		}
		ca, err := dir.authority()
		if err != nil {
			return err
		}
		for _, node := range wanted {
			if err := dir.add(ca, certs.Subject{Name: node.id, Role: certs.RoleNode}, node.hosts); err != nil {
				return err
			}
		}
		if err := dir.add(ca, certs.Subject{Name: certs.RoleOperator, Role: certs.RoleOperator}, nil); err != nil {
			return err
		}
		return g.emitCertFiles(dir)
	}
	return cmd
}

// authority opens the CA in the directory, creating it if necessary.
func (f *certDirectory) authority() (*certs.Authority, error) {
	there, err := f.present(caName)
	if err != nil {
		return nil, err
	}
	if !there {
		ca, err := certs.NewAuthority()
		if err != nil {
			return nil, err
		}
		if err := fileowner.AsOwner(f.path, func() error { return ca.Pair().Create(f.paths(caName)) }); err != nil {
			return nil, err
		}
	}
	f.list(!there, caName, "every node and client: their --tls-ca", "only you: it signs certificates; never copy it to a node")
	return certs.OpenAuthority(f.paths(caName))
}

// add issues a certificate unless it is there.
func (f *certDirectory) add(ca *certs.Authority, subject certs.Subject, hosts []string) error {
	there, err := f.present(subject.Name)
	if err != nil {
		return err
	}
	if !there {
		return f.issue(ca, subject, hosts, false)
	}
	path, _ := f.paths(subject.Name)
	old, err := f.earlier(subject)
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if !containsHost(old, host) {
			return fmt.Errorf("%s exists but is not valid for %s: replace it with `cert issue --renew`", path, host)
		}
	}
	f.listIssued(false, subject)
	return nil
}

// earlier returns the hosts of the certificate that is there, which must be for
// the same subject.
func (f *certDirectory) earlier(subject certs.Subject) ([]string, error) {
	path, _ := f.paths(subject.Name)
	found, err := certs.ReadCertificates(path)
	if err != nil {
		return nil, err
	}
	if old, err := certs.SubjectOf(found[0]); err != nil || old != subject {
		return nil, fmt.Errorf("%s belongs to another identity, %q with the role %q: choose another name or directory", path, old.Name, old.Role)
	}
	return certs.Hosts(found[0]), nil
}

func (g *group) certIssue() *cobra.Command {
	var node []string
	var client, role string
	var renew bool
	cmd := &cobra.Command{
		Use:   "issue --dir DIR {--node ID=HOST | --client NAME --role ROLE}",
		Short: "Issue or renew the certificate of one node or client",
		Long: `Issues a certificate from the CA that "cert init" created. With --renew it replaces an
existing certificate and its key; a node keeps its hosts unless new ones are given.
Copy both files to where they are used: they are reloaded without a restart.

Roles: app registers and runs processes, observer has read-only access, and operator
has full access. monitor reads metrics and health, archiver runs the archiver, and backup
saves backups. The role submitter and restrictions to kinds need a token.`,
		Example: `  holdfast cert issue --dir certs --node n4=10.0.0.4
  holdfast cert issue --dir certs --node n1 --renew
  holdfast cert issue --dir certs --client mail --role app --days 90
  holdfast cert issue --dir certs --client build-812 --role app --ttl 2h`,
		Args: cobra.NoArgs,
	}
	dir := bindCertDirectory(cmd)
	cmdline.BindList(cmd.Flags(), &node, "node", nil, "`node` to issue the certificate for, as id=host")
	cmd.Flags().StringVar(&client, "client", "", "`name` of the client")
	cmd.Flags().StringVar(&role, "role", "", "role of the client: app, observer, operator, monitor, archiver or backup")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the existing certificate and key")
	cmd.MarkFlagsOneRequired("node", "client")
	cmd.MarkFlagsMutuallyExclusive("node", "client")
	cmd.MarkFlagsMutuallyExclusive("node", "role")
	cmd.RunE = func(*cobra.Command, []string) error {
		subject, hosts := certs.Subject{Name: client, Role: role}, []string(nil)
		if len(node) > 0 {
			id, _, given := strings.Cut(node[0], "=")
			subject = certs.Subject{Name: strings.TrimSpace(id), Role: certs.RoleNode}
			if given || !renew {
				wanted, err := parseCertNodes("--node", node)
				if err != nil {
					return err
				}
				if len(wanted) > 1 {
					return cmdline.Usagef("--node", "--node names %d nodes: issue one certificate at a time", len(wanted))
				}
				hosts = wanted[0].hosts
			}
		} else if !slices.Contains(certs.ClientRoles, role) {
			return cmdline.Usagef("--role", "--role must be one of %s, got %q", strings.Join(certs.ClientRoles, ", "), role)
		}
		if err := checkCertName(subject.Name); err != nil {
			return err
		}
		if err := dir.checkValidity(); err != nil {
			return err
		}
		return g.issueCert(dir, subject, hosts, renew)
	}
	return cmd
}

func (g *group) issueCert(dir *certDirectory, subject certs.Subject, hosts []string, renew bool) error {
	ca, err := certs.OpenAuthority(dir.paths(caName))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: --dir must be a directory created by `cert init`, including the CA key", err)
	}
	if err != nil {
		return err
	}
	cert, _ := dir.paths(subject.Name)
	if renew {
		// Only a certificate for the same subject may be replaced. Its key may be missing or
		// mismatched.
		old, err := dir.earlier(subject)
		if err != nil {
			return err
		}
		if len(hosts) == 0 {
			hosts = old
		}
	}
	if err = dir.issue(ca, subject, hosts, renew); errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s or its key already exists: add --renew to replace it", cert)
	}
	if err != nil {
		return err
	}
	return g.emitCertFiles(dir)
}

func (g *group) emitCertFiles(dir *certDirectory) error {
	return g.term.Emit(dir.made, func(t *ui.Table) {
		for _, file := range dir.made {
			t.Row(map[bool]string{true: "created", false: "exists"}[file.Made], file.File, file.For)
		}
	})
}

// shownCert is a certificate as cert show shows it.
type shownCert struct {
	File string `json:"file"`
	Name string `json:"name"`
	// Role is "ca" for a CA, and empty for a certificate that a cluster would reject.
	Role        string   `json:"role"`
	Hosts       []string `json:"hosts"`
	ExpiresAtMs uint64   `json:"expires_at_ms"`
}

func (g *group) certShow() *cobra.Command {
	return &cobra.Command{
		Use:     "show FILE...",
		Short:   "Show the identity and expiry of certificates",
		Long:    "Shows the name, role, hosts and expiry of each certificate in the files. Files that\ncontain only a key are skipped.",
		Example: "  holdfast cert show certs/*.pem\n  holdfast cert show certs/n1.pem --output json",
		Args:    cmdline.AtLeastOne("file"),
		RunE: func(_ *cobra.Command, paths []string) error {
			shown := []shownCert{}
			for _, path := range paths {
				found, err := certs.ReadCertificates(path)
				if errors.Is(err, certs.ErrOnlyKey) && len(paths) > 1 {
					continue
				}
				if err != nil {
					return err
				}
				for _, c := range found {
					s := shownCert{File: path, Name: c.Subject.CommonName, Hosts: certs.Hosts(c), ExpiresAtMs: uint64(c.NotAfter.UnixMilli())}
					if subject, err := certs.SubjectOf(c); err == nil {
						s.Role = subject.Role
					} else if c.IsCA {
						s.Role = caName
					}
					shown = append(shown, s)
				}
			}
			return g.term.Emit(shown, func(t *ui.Table) {
				t.Row("FILE", "NAME", "ROLE", "HOSTS", "EXPIRES")
				for _, s := range shown {
					hosts := strings.Join(s.Hosts, " ")
					t.Row(s.File, s.Name, ui.Dash(&s.Role), ui.Dash(&hosts), ui.Time(s.ExpiresAtMs))
				}
			})
		},
	}
}

// certNode is a node that needs a certificate.
type certNode struct {
	id    string
	hosts []string
}

// parseCertNodes reads entries like n1=10.0.0.1. A port is left out, so that
// --peers can be given too.
func parseCertNodes(flag string, entries []string) ([]certNode, error) {
	var nodes []certNode
	for _, entry := range entries {
		id, host, _ := strings.Cut(entry, "=")
		id, host = strings.TrimSpace(id), strings.TrimSpace(host)
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		}
		host = strings.Trim(host, "[]")
		if host == "" || strings.ContainsAny(host, " /=") {
			return nil, cmdline.Usagef(flag, "%s %q is not of the form id=host, for example n1=10.0.0.1", flag, entry)
		}
		if typo, _ := userinput.Typo(host); typo != "" {
			return nil, cmdline.Usagef(flag, "%s %q: %s", flag, entry, typo)
		}
		if err := checkCertName(id); err != nil {
			return nil, err
		}
		at := slices.IndexFunc(nodes, func(n certNode) bool { return n.id == id })
		if at < 0 {
			at, nodes = len(nodes), append(nodes, certNode{id: id})
		}
		names := []string{host}
		if ip := net.ParseIP(host); rules.IsLocalhost(host) || ip != nil && ip.IsLoopback() {
			names = []string{"localhost", "127.0.0.1", "::1", host} // all are the same machine
		}
		for _, name := range names {
			if !containsHost(nodes[at].hosts, name) {
				nodes[at].hosts = append(nodes[at].hosts, name)
			}
		}
	}
	return nodes, nil
}

// containsHost ignores the case of host names, and the spelling of IP addresses.
func containsHost(hosts []string, host string) bool {
	ip := net.ParseIP(host)
	return slices.ContainsFunc(hosts, func(other string) bool {
		return strings.EqualFold(other, host) || ip != nil && ip.Equal(net.ParseIP(other))
	})
}

// checkCertName rejects names that are not valid file names, or that would collide with the files
// of the CA or with another certificate's key.
func checkCertName(name string) error {
	if err := rules.ValidateID("name", name); err != nil {
		return cmdline.BadFlag("name", err)
	}
	if strings.ContainsAny(name, `/\`) || name == caName || strings.HasSuffix(name, "-key") {
		return cmdline.Usagef("name", "%q cannot be used as a certificate name: it must not contain slashes, be %q, or end in \"-key\"", name, caName)
	}
	return nil
}
