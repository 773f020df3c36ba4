package cli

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

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

func (a *app) certCommand() *cobra.Command {
	return noun("cert", "Make the certificates of nodes and clients",
		`Makes certificates for a cluster that has no CA to get them from. Nodes and clients
take them as --tls-ca, --tls-cert and --tls-key, and read them again when they change.
These commands work on files only, and call no cluster.`,
		`  holdfast cert init --dir certs --nodes n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  holdfast cert issue --dir certs --client mail --role app
  holdfast cert show certs/*.pem`,
		a.certInit(), a.certIssue(), a.certShow())
}

// caName is the name of the files of the CA.
const caName = "ca"

// certFolder is the folder of a CA, and what a command made in it.
type certFolder struct {
	dir  string
	days uint
	life time.Duration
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

func bindCertFolder(cmd *cobra.Command) *certFolder {
	folder := &certFolder{}
	cmd.Flags().StringVar(&folder.dir, "dir", "", "the `folder` of the CA and the certificates")
	cmd.Flags().UintVar(&folder.days, "days", uint(certs.DefaultLife/day), "for how many `days` nodes and clients can use their certificates")
	cmd.Flags().DurationVar(&folder.life, "ttl", 0, "for how long instead of --days, for example 8h")
	cmd.MarkFlagsMutuallyExclusive("days", "ttl")
	require(cmd, "dir")
	return folder
}

const day = 24 * time.Hour

func (f *certFolder) checkLife() error {
	const limit = uint(certs.AuthorityLife / day)
	switch {
	case f.life < 0 || f.life > certs.AuthorityLife:
		return wrongUsage("--ttl", "--ttl is at most %v, and not %v", certs.AuthorityLife, f.life)
	case f.days < 1 || f.days > limit:
		return wrongUsage("--days", "--days is 1 to %d, not %d", limit, f.days)
	case f.life == 0:
		f.life = time.Duration(f.days) * day
	}
	return nil
}

func (f *certFolder) paths(name string) (cert, key string) {
	return filepath.Join(f.dir, name+".pem"), filepath.Join(f.dir, name+"-key.pem")
}

// present tells whether the files of a name are there. One without the other is
// an error.
func (f *certFolder) present(name string) (bool, error) {
	cert, key := f.paths(name)
	_, certErr := os.Stat(cert)
	_, keyErr := os.Stat(key)
	switch {
	case certErr == nil && keyErr == nil:
		return true, nil
	case errors.Is(certErr, os.ErrNotExist) && errors.Is(keyErr, os.ErrNotExist):
		return false, nil
	case errors.Is(certErr, os.ErrNotExist):
		return false, fmt.Errorf("%s is there without %s: bring that back, or move the first away", key, cert)
	case errors.Is(keyErr, os.ErrNotExist):
		return false, fmt.Errorf("%s is there without %s: bring that back, or move the first away", cert, key)
	default:
		return false, errors.Join(certErr, keyErr)
	}
}

func (f *certFolder) list(made bool, name, certFor, keyFor string) {
	cert, key := f.paths(name)
	f.made = append(f.made, certFile{cert, made, certFor}, certFile{key, made, keyFor})
}

// issue makes a certificate, over an earlier one only if renew is set.
func (f *certFolder) issue(ca *certs.Authority, subject certs.Subject, hosts []string, renew bool) error {
	pair, err := ca.Issue(subject, hosts, f.life)
	if err != nil {
		return err
	}
	write := pair.Create
	if renew {
		write = pair.Replace
	}
	if err := asOwner(f.dir, func() error { return write(f.paths(subject.Name)) }); err != nil {
		return err
	}
	f.listIssued(true, subject)
	return nil
}

func (f *certFolder) listIssued(made bool, subject certs.Subject) {
	who := "client " + subject.Name + ", role " + subject.Role
	if subject.Role == certs.RoleNode {
		who = "node " + subject.Name
	}
	f.list(made, subject.Name, who+": its --tls-cert", who+": its --tls-key; nobody else needs it")
}

func (a *app) certInit() *cobra.Command {
	var nodes []string
	cmd := &cobra.Command{
		Use:   "init --dir DIR --nodes ID=HOST,...",
		Short: "Make a CA, and certificates for the first nodes and an operator",
		Long: `Makes a CA, a certificate for each node, and one for an operator, who may do
everything. It overwrites nothing: repeated, it adds what is missing.

HOST is how clients reach a node: a name or an IP address, without a port or with one,
as in --peers. Name a node twice to give it two. ca-key.pem can issue certificates for
anybody: keep it where only you can read it, and on no node.`,
		Example: `  holdfast cert init --dir certs --nodes n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  holdfast cert init --dir certs --nodes n1=localhost,n2=localhost,n3=localhost`,
		Args: cobra.NoArgs,
	}
	folder := bindCertFolder(cmd)
	bindList(cmd.Flags(), &nodes, "nodes", nil, "the `nodes` as id=host, with commas between them")
	require(cmd, "nodes")
	cmd.RunE = func(*cobra.Command, []string) error {
		wanted, err := parseCertNodes("--nodes", nodes)
		if err != nil {
			return err
		}
		if err := folder.checkLife(); err != nil {
			return err
		}
		a.begun = true
		if err := asOwner(folder.dir, func() error { return os.MkdirAll(folder.dir, 0o700) }); err != nil {
			return err
		}
		ca, err := folder.authority()
		if err != nil {
			return err
		}
		for _, node := range wanted {
			if err := folder.add(ca, certs.Subject{Name: node.id, Role: certs.RoleNode}, node.hosts); err != nil {
				return err
			}
		}
		if err := folder.add(ca, certs.Subject{Name: certs.RoleOperator, Role: certs.RoleOperator}, nil); err != nil {
			return err
		}
		return a.emitCertFiles(folder)
	}
	return cmd
}

// authority opens the CA of the folder, or makes it.
func (f *certFolder) authority() (*certs.Authority, error) {
	there, err := f.present(caName)
	if err != nil {
		return nil, err
	}
	if !there {
		ca, err := certs.NewAuthority()
		if err != nil {
			return nil, err
		}
		if err := asOwner(f.dir, func() error { return ca.Pair().Create(f.paths(caName)) }); err != nil {
			return nil, err
		}
	}
	f.list(!there, caName, "every node and client: their --tls-ca", "you alone: it issues certificates, and belongs on no node")
	return certs.OpenAuthority(f.paths(caName))
}

// add issues a certificate unless it is there.
func (f *certFolder) add(ca *certs.Authority, subject certs.Subject, hosts []string) error {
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
		if !slices.Contains(old, host) {
			return fmt.Errorf("%s is there, and not valid for %s: replace it by `cert issue --renew`", path, host)
		}
	}
	f.listIssued(false, subject)
	return nil
}

// earlier returns the hosts of the certificate that is there, which must be for
// the same subject.
func (f *certFolder) earlier(subject certs.Subject) ([]string, error) {
	path, _ := f.paths(subject.Name)
	found, err := certs.ReadCertificates(path)
	if err != nil {
		return nil, err
	}
	if old, err := certs.SubjectOf(found[0]); err != nil || old != subject {
		return nil, fmt.Errorf("%s is there for somebody else, %q with the role %q: choose another name or folder", path, old.Name, old.Role)
	}
	return certs.Hosts(found[0]), nil
}

func (a *app) certIssue() *cobra.Command {
	var node []string
	var client, role string
	var renew bool
	cmd := &cobra.Command{
		Use:   "issue --dir DIR {--node ID=HOST | --client NAME --role ROLE}",
		Short: "Make or renew the certificate of one node or client",
		Long: `Makes a certificate by the CA that cert init made. With --renew it takes the place of
an earlier one, under a new key; a node then keeps its hosts unless others are given.
Copy both files to where they are used: they are read again there without a restart.

Roles: app registers and works on processes, observer reads, operator may do
everything.`,
		Example: `  holdfast cert issue --dir certs --node n4=10.0.0.4
  holdfast cert issue --dir certs --node n1 --renew
  holdfast cert issue --dir certs --client mail --role app --days 90
  holdfast cert issue --dir certs --client build-812 --role app --ttl 2h`,
		Args: cobra.NoArgs,
	}
	folder := bindCertFolder(cmd)
	bindList(cmd.Flags(), &node, "node", nil, "the `node` as id=host")
	cmd.Flags().StringVar(&client, "client", "", "the `name` of the client")
	cmd.Flags().StringVar(&role, "role", "", "what the client may do: app, observer or operator")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the certificate and key that are there")
	cmd.MarkFlagsOneRequired("node", "client")
	cmd.MarkFlagsMutuallyExclusive("node", "client")
	cmd.MarkFlagsMutuallyExclusive("node", "role")
	cmd.RunE = func(*cobra.Command, []string) error {
		subject, hosts := certs.Subject{Name: client, Role: role}, []string(nil)
		if len(node) > 0 {
			id, _, given := strings.Cut(node[0], "=")
			subject = certs.Subject{Name: id, Role: certs.RoleNode}
			if given || !renew {
				wanted, err := parseCertNodes("--node", node)
				if err != nil {
					return err
				}
				if len(wanted) > 1 {
					return wrongUsage("--node", "--node names %d nodes: issue one after the other", len(wanted))
				}
				hosts = wanted[0].hosts
			}
		} else if !slices.Contains(certs.ClientRoles, role) {
			return wrongUsage("--role", "--role is one of %s, not %q", strings.Join(certs.ClientRoles, ", "), role)
		}
		if err := checkCertName(subject.Name); err != nil {
			return err
		}
		if err := folder.checkLife(); err != nil {
			return err
		}
		a.begun = true
		return a.issueCert(folder, subject, hosts, renew)
	}
	return cmd
}

func (a *app) issueCert(folder *certFolder, subject certs.Subject, hosts []string, renew bool) error {
	ca, err := certs.OpenAuthority(folder.paths(caName))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: --dir must be the folder that `cert init` made, with the key of its CA", err)
	}
	if err != nil {
		return err
	}
	cert, _ := folder.paths(subject.Name)
	if renew {
		// Only what is there for the same subject can be replaced. A key that is gone
		// or does not fit is no obstacle.
		old, err := folder.earlier(subject)
		if err != nil {
			return err
		}
		if len(hosts) == 0 {
			hosts = old
		}
	}
	if err = folder.issue(ca, subject, hosts, renew); errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s, or its key, is there already: add --renew to replace it", cert)
	}
	if err != nil {
		return err
	}
	return a.emitCertFiles(folder)
}

func (a *app) emitCertFiles(folder *certFolder) error {
	return a.emit(folder.made, func(t *table) {
		for _, file := range folder.made {
			t.row(map[bool]string{true: "made", false: "kept"}[file.Made], file.File, file.For)
		}
	})
}

// shownCert is a certificate as cert show shows it.
type shownCert struct {
	File string `json:"file"`
	Name string `json:"name"`
	// Role is "ca" for a CA, and empty for what this cluster would not let in.
	Role        string   `json:"role"`
	Hosts       []string `json:"hosts"`
	ExpiresAtMs uint64   `json:"expires_at_ms"`
}

func (a *app) certShow() *cobra.Command {
	return &cobra.Command{
		Use:     "show FILE...",
		Short:   "Show whose certificates these are, and when they end",
		Long:    "Shows each certificate in the files: the name, the role, the hosts and the end. Files\nthat hold a key only are left out.",
		Example: "  holdfast cert show certs/*.pem\n  holdfast cert show certs/n1.pem --output json",
		Args:    atLeastOne("file"),
		RunE: func(_ *cobra.Command, paths []string) error {
			a.begun = true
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
			return a.emit(shown, func(t *table) {
				t.row("FILE", "NAME", "ROLE", "HOSTS", "ENDS")
				for _, s := range shown {
					hosts := strings.Join(s.Hosts, " ")
					t.row(s.File, s.Name, dash(&s.Role), dash(&hosts), atTime(s.ExpiresAtMs))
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
		id, host, _ := strings.Cut(strings.TrimSpace(entry), "=")
		if name, _, err := net.SplitHostPort(host); err == nil {
			host = name
		}
		host = strings.Trim(host, "[]")
		if host == "" || strings.ContainsAny(host, " /=") {
			return nil, wrongUsage(flag, "%s %q is not of the form id=host, for example n1=10.0.0.1", flag, entry)
		}
		if err := checkCertName(id); err != nil {
			return nil, err
		}
		at := slices.IndexFunc(nodes, func(n certNode) bool { return n.id == id })
		if at < 0 {
			at, nodes = len(nodes), append(nodes, certNode{id: id})
		}
		names := []string{host}
		if ip := net.ParseIP(host); host == "localhost" || ip != nil && ip.IsLoopback() {
			names = []string{"localhost", "127.0.0.1", "::1", host} // all are the same machine
		}
		for _, name := range names {
			if !slices.Contains(nodes[at].hosts, name) {
				nodes[at].hosts = append(nodes[at].hosts, name)
			}
		}
	}
	return nodes, nil
}

// checkCertName refuses names that cannot be those of files, or are those of
// other files.
func checkCertName(name string) error {
	if err := rules.ValidateID("name", name); err != nil {
		return badFlag("name", err)
	}
	if strings.ContainsAny(name, `/\`) || name == caName || strings.HasSuffix(name, "-key") {
		return wrongUsage("name", "%q cannot be the name of a file here: it has no slashes, and neither is %q nor ends in \"-key\"", name, caName)
	}
	return nil
}
