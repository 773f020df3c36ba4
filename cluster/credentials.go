package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxCredentials bounds how many client certificates and tokens the status of a node lists.
const maxCredentials = 100

// renewal tells when credentials of one kind should be renewed, and how.
type renewal struct {
	// check is the name of the check in the finding.
	check string
	// before is how long before its end it should be renewed, but no more than a sixth of
	// its life.
	before time.Duration
	// needed: when it ends, a node or the whole cluster is cut off.
	needed bool
	// text names a credential, advice says how to renew it. NAME and ROLE stand for the name
	// and the role of the credential.
	text, advice string
}

const day = 24 * time.Hour

var renewals = map[string]renewal{
	registry.CredentialNode: {"certificate", 30 * day, true, "its certificate",
		"holdfast cert issue --dir FOLDER --node NAME --renew (FOLDER has ca-key.pem), and copy both files over those that it uses"},
	registry.CredentialCA: {"certificate", 90 * day, true, "NAME, with each certificate that it has issued,",
		"put another CA in its place, in the steps of docs/operations/security.md, \"Replace the CA\""},
	registry.CredentialClient: {"certificate", 30 * day, false, "the certificate of the client NAME",
		"holdfast cert issue --dir FOLDER --client NAME --role ROLE --renew (FOLDER has ca-key.pem), and copy both files over those that it uses"},
	registry.CredentialToken: {"token", 14 * day, false, "the token NAME",
		"holdfast token create --name NAME --role ROLE, with the --kinds that it has, and give the new one to its program"},
}

// renewMs is the time from which on a credential should be renewed.
func (r *renewal) renewMs(c *registry.Credential) uint64 {
	return c.EndsMs - min(uint64(r.before.Milliseconds()), (c.EndsMs-min(c.EndsMs, c.SinceMs))/6)
}

// credentials returns the certificates and tokens that this node knows, the first to end
// first.
func (n *Node) credentials() *registry.Credentials {
	if n.config.Credentials == nil {
		return nil
	}
	all := n.config.Credentials()
	last := make(map[string]registry.Credential)
	n.replica.machine.Read(func(v fsm.View) {
		v.EachToken(func(t *registry.Token) {
			// Tokens for sessions, and tokens made with another token, are made and renewed by
			// programs.
			if t.Role == registry.RoleSession || t.MadeWith != "" || t.EndsAtMs < last[t.Name].EndsMs {
				return
			}
			c := registry.Credential{Kind: registry.CredentialToken, Name: t.Name, Role: t.Role.String(), SinceMs: t.MadeAtMs, EndsMs: t.EndsAtMs}
			if c.SinceMs == 0 {
				c.SinceMs = c.EndsMs - min(c.EndsMs, uint64(defaultTokenLife.Milliseconds()))
			}
			last[t.Name] = c
		})
	})
	all.Known = slices.AppendSeq(all.Known, maps.Values(last))
	slices.SortFunc(all.Known, func(a, b registry.Credential) int { return cmp.Compare(a.EndsMs, b.EndsMs) })
	others := 0
	all.Known = slices.DeleteFunc(all.Known, func(c registry.Credential) bool {
		if renewals[c.Kind].needed {
			return false
		}
		others++
		return others > maxCredentials
	})
	return &all
}

// defaultTokenLife is for tokens that do not say when they were made.
const defaultTokenLife = 90 * day

// watchCredentials raises an alarm while changed files are not used.
func (n *Node) watchCredentials() {
	ticker := time.NewTicker(n.config.Limits.LagInterval)
	defer ticker.Stop()
	var told time.Time
	var before string
	for n.config.Credentials != nil {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		refused := n.config.Credentials().Refused
		// The files are replaced one after the other, so only the second refusal counts.
		if refused != "" && refused == before && time.Since(told) > alarmAgain {
			told = time.Now()
			n.alarm(watchdogCertificate, "the changed files of this node's certificate are not used, and the earlier ones only until they end: put the right ones in their place", "error", refused)
		}
		if refused == "" {
			told = time.Time{}
		}
		before = refused
	}
}

// credentials finds certificates and tokens that end soon.
func (c *checkup) credentials() {
	for _, m := range c.status.Members {
		if m.Credentials != nil && m.Credentials.Refused != "" {
			c.add(registry.SeverityCritical, "certificate", m.ID, "the changed files of its certificate are not used: "+m.Credentials.Refused,
				"put the right files in their place before the earlier certificate ends; they are used at once")
		}
	}
	all := c.status.Credentials()
	for _, m := range c.status.Members {
		if m.Credentials == nil && m.CertificateEndsMs > 0 { // an older version
			all = append(all, registry.Credential{Kind: registry.CredentialNode, Name: m.ID, EndsMs: m.CertificateEndsMs})
		}
	}
	// A certificate that ends with its CA can only be renewed after the CA.
	withCA := make(map[uint64]bool)
	for _, known := range all {
		withCA[known.EndsMs] = withCA[known.EndsMs] || known.Kind == registry.CredentialCA
	}
	nowMs := uint64(c.now.UnixMilli())
	for _, known := range all {
		r, ok := renewals[known.Kind]
		if !ok || r.renewMs(&known) > nowMs || known.Kind != registry.CredentialCA && withCA[known.EndsMs] {
			continue
		}
		severity, verb, node := registry.SeverityWarning, "ends", ""
		// The last quarter of the time in which to renew it.
		if left := known.EndsMs - min(known.EndsMs, nowMs); r.needed && left < (known.EndsMs-r.renewMs(&known))/4 {
			severity = registry.SeverityCritical
		}
		if known.EndsMs <= nowMs {
			verb = "ended"
		}
		if known.Kind == registry.CredentialNode {
			node = known.Name
		}
		own := strings.NewReplacer("NAME", known.Name, "ROLE", known.Role)
		c.add(severity, r.check, node, fmt.Sprintf("%s %s on %s", own.Replace(r.text), verb, atMs(known.EndsMs)), own.Replace(r.advice))
	}
}

var (
	credentialEndDesc   = prometheus.NewDesc("holdfast_credential_end_timestamp_seconds", "When a certificate or token ends that this node knows, by kind (node, ca, client or token) and name.", []string{"kind", "name"}, nil)
	credentialRenewDesc = prometheus.NewDesc("holdfast_credential_renew_timestamp_seconds", "From when on a certificate or token should be renewed, by kind and name.", []string{"kind", "name"}, nil)
)

func collectCredentials(out chan<- prometheus.Metric, all *registry.Credentials) {
	if all == nil {
		return
	}
	for _, c := range all.Known {
		if r, ok := renewals[c.Kind]; ok {
			out <- prometheus.MustNewConstMetric(credentialEndDesc, prometheus.GaugeValue, float64(c.EndsMs)/1000, c.Kind, c.Name)
			out <- prometheus.MustNewConstMetric(credentialRenewDesc, prometheus.GaugeValue, float64(r.renewMs(&c))/1000, c.Kind, c.Name)
		}
	}
}
