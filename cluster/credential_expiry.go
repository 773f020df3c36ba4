package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxCredentials limits the number of client certificates and tokens in a node's status.
const maxCredentials = 100

// credentials returns the certificates and tokens known to this node, in order of expiry.
func (n *Node) credentials() *registry.Credentials {
	if n.config.Credentials == nil {
		return nil
	}
	all := n.config.Credentials()
	last := make(map[string]registry.Credential)
	n.replica.machine.Read(func(v fsm.View) {
		v.EachToken(func(t *registry.Token) {
			// Session tokens and tokens created with another token are renewed by applications, not
			// operators. People renew theirs by signing in.
			if t.Role == registry.RoleSession || t.MadeWith != "" || t.Person || t.EndsAtMs < last[t.Name].EndsMs {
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
		if health.Essential(c.Kind) {
			return false
		}
		others++
		return others > maxCredentials
	})
	return &all
}

// defaultTokenLife is the lifetime assumed for tokens without a creation time.
const defaultTokenLife = 90 * 24 * time.Hour

// watchCredentials raises an alarm while changed certificate files cannot be reloaded.
func (n *Node) watchCredentials() {
	if n.config.Credentials == nil {
		return
	}
	raise := n.alarms.repeating(watchdogCertificate)
	var before string
	for range ticks(n.living, n.config.Limits.LagInterval) {
		refused := n.config.Credentials().Refused
		// The files are replaced one at a time, so only a repeated failure counts.
		if refused == "" || refused == before {
			raise("", refused != "", "failed to reload TLS certificate; the previous one is used until it expires: install valid certificate files", "error", refused)
		}
		before = refused
	}
}

var (
	credentialEndDesc   = prometheus.NewDesc("holdfast_credential_end_timestamp_seconds", "Expiry time of each certificate or token known to this node, by kind (node, ca, client or token) and name.", []string{"kind", "name"}, nil)
	credentialRenewDesc = prometheus.NewDesc("holdfast_credential_renew_timestamp_seconds", "Time at which a certificate or token becomes due for renewal, by kind and name.", []string{"kind", "name"}, nil)
)

func collectCredentials(out chan<- prometheus.Metric, all *registry.Credentials) {
	if all == nil {
		return
	}
	for _, c := range all.Known {
		if renewMs, ok := health.RenewAtMs(&c); ok {
			out <- prometheus.MustNewConstMetric(credentialEndDesc, prometheus.GaugeValue, float64(c.EndsMs)/1000, c.Kind, c.Name)
			out <- prometheus.MustNewConstMetric(credentialRenewDesc, prometheus.GaugeValue, float64(renewMs)/1000, c.Kind, c.Name)
		}
	}
}
