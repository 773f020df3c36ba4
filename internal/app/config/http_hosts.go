package config

import (
	"regexp"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// HostsUsage is the help text of --http-hosts.
const HostsUsage = "comma-separated host `names`, besides the node's own, that HTTP requests without TLS may use, such as that of a load balancer"

var validHost = regexp.MustCompile(`^[\w-][\w.-]*$`)

// ParseHosts reads the value of --http-hosts.
func ParseHosts(list string) ([]string, error) {
	hosts := rules.Members(strings.Split(list, ","))
	for _, host := range hosts {
		if !validHost.MatchString(host) {
			return nil, Invalid("--http-hosts", "--http-hosts %q: expected a host name in ASCII without a scheme, port or wildcard, such as holdfast.internal", host)
		}
	}
	return hosts, nil
}
