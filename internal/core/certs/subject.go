package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The roles that a certificate can give. Submitters and sessions need a token, because the state
// machine restricts their writes, and knows only the role of a token.
const (
	RoleNode     = "node"
	RoleOperator = "operator"
	RoleObserver = "observer"
	RoleApp      = "app"
	RoleMonitor  = "monitor"
	RoleArchiver = "archiver"
	RoleBackup   = "backup"
)

// ClientRoles are the roles of clients.
var ClientRoles = []string{RoleApp, RoleObserver, RoleOperator, RoleMonitor, RoleArchiver, RoleBackup}

// Subject is who a certificate is for.
type Subject struct{ Name, Role string }

// SubjectOf reads the subject of a certificate. It does not check who issued it.
func SubjectOf(c *x509.Certificate) (Subject, error) {
	s := Subject{Name: c.Subject.CommonName}
	if len(c.Subject.Organization) == 1 {
		s.Role = c.Subject.Organization[0]
	}
	switch {
	case s.Name == "":
		return Subject{}, errors.New("the certificate has no common name to identify its holder")
	case s.Role != RoleNode && !slices.Contains(ClientRoles, s.Role):
		return Subject{}, fmt.Errorf("the certificate of %q has the organizations %q: it needs exactly one, which names the role: %s, or %s for a node",
			s.Name, c.Subject.Organization, strings.Join(ClientRoles, ", "), RoleNode)
	}
	return s, nil
}

// Hosts returns the names and IP addresses that a certificate is valid for.
func Hosts(c *x509.Certificate) []string {
	hosts := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}
