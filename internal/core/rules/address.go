package rules

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// Address parses a user-supplied host:port. It also accepts a URL such as
// http://127.0.0.1:7400/ui/, and takes its host and port.
func Address(text string) (string, error) {
	addr := strings.TrimSpace(text)
	scheme, rest, isURL := strings.Cut(addr, "://")
	isHTTP := isURL && (strings.EqualFold(scheme, "http") || strings.EqualFold(scheme, "https"))
	if isHTTP {
		addr = rest
	}
	addr, _, _ = strings.Cut(addr, "/")
	_, port, err := net.SplitHostPort(addr)
	number, noNumber := strconv.Atoi(port)
	why := ""
	switch {
	case strings.ContainsAny(addr, "; \t"):
		why = "separate multiple addresses with commas"
	case strings.Contains(addr, "="):
		why = "leave out the id and the ="
	case err == nil && port != "" && (noNumber != nil || number <= 65535):
		return addr, nil // a port can have a name
	case err == nil && port != "":
		why = "the highest port is 65535"
	case isURL && !isHTTP:
		why = "leave out " + scheme + "://"
	case strings.Contains(addr, "$"):
		why = "variables are not expanded here"
	case strings.ContainsAny(addr, "\r\n"):
		why = "separate multiple addresses with commas"
	case strings.Contains(addr, ","):
		why = "expected a single address; where a list is allowed, leave out the quotation marks around it"
	case strings.Count(addr, ":") > 1 && !strings.Contains(addr, "["):
		why = "put an IPv6 address in brackets, such as [::1]:7400"
	case strings.Trim(addr, "0123456789") == "":
		why = "the host is missing, such as 127.0.0.1:" + addr
	default:
		why = "the port is missing, such as " + strings.TrimSuffix(addr, ":") + ":7400"
	}
	return "", fmt.Errorf("%q is not host:port: %s", text, why)
}

// IsLocalhost reports whether host is the name localhost, in any case. [strings.EqualFold] would
// also match names with non-ASCII letters, which can resolve to anything.
func IsLocalhost(host string) bool { return strings.ToLower(host) == "localhost" }
