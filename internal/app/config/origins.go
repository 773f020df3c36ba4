package config

import (
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// OriginsUsage is the help text of --stream-origins.
const OriginsUsage = "comma-separated `origins` of web pages that may follow output streams with a stream token, such as https://app.example.com"

// ParseOrigins reads the value of --stream-origins. It returns each origin as a browser sends it:
// in lower case, and without the scheme's default port.
func ParseOrigins(list string) (origins []string, _ error) {
	for _, text := range rules.Members(strings.Split(list, ",")) {
		origin, problem := parseOrigin(text)
		if problem != "" {
			return nil, Invalid("--stream-origins", "--stream-origins %q: %s", text, problem)
		}
		origins = append(origins, origin)
	}
	return origins, nil
}

var defaultPorts = map[string]uint64{"http": 80, "https": 443}

func parseOrigin(text string) (origin, problem string) {
	text = strings.TrimSuffix(strings.ToLower(text), "/")
	u, err := url.Parse(text)
	switch {
	case strings.Contains(text, "*"):
		return "", "wildcards are not supported: list each origin"
	case err != nil || u.Scheme == "" || u.Hostname() == "" || text != u.Scheme+"://"+u.Host:
		return "", "an origin is scheme://host[:port] without a path, such as https://app.example.com or http://localhost:3000"
	case strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }):
		return "", "write an international domain name in Punycode (xn--...), as browsers send it"
	}
	origin = strings.TrimSuffix(text, ":"+u.Port())
	if u.Port() == "" {
		return origin, ""
	}
	switch port, err := strconv.ParseUint(u.Port(), 10, 16); {
	case err != nil || port == 0:
		return "", "the port must be between 1 and 65535"
	case port != defaultPorts[u.Scheme]:
		origin += ":" + strconv.FormatUint(port, 10)
	}
	return origin, ""
}
