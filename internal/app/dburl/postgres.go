package dburl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// parsePostgres takes what follows the scheme of a URL.
func parsePostgres(rest, application string) (*Location, error) {
	name, err := withoutPasswords(rest)
	if err != nil {
		return nil, err
	}
	// An error about the URL without its passwords is safe to print.
	if _, err := pgx.ParseConfig(name); err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig("postgres:" + rest)
	if err != nil {
		return nil, errors.New(encodePassword)
	}
	// A prepared statement keeps the plan that it got while a table was empty, and does not pass
	// every connection pooler.
	if config.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = 10 * time.Second
	}
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = application
	}
	config.RuntimeParams["client_encoding"] = "UTF8"
	if err := applyClientParameters(&config.Config); err != nil {
		return nil, err
	}
	return &Location{Name: name, Postgres: config, SearchPath: takeSearchPath(config.RuntimeParams)}, nil
}

const encodePassword = "the URL is invalid: percent-encode any of / ? # @ % in its password, or leave that out and set PGPASSWORD"

func withoutPasswords(rest string) (string, error) {
	rest, ok := strings.CutPrefix(rest, "//")
	if !ok {
		return "", errors.New("a PostgreSQL URL begins with postgres://")
	}
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, hasPath := strings.Cut(rest, "/")
	user := ""
	if at := strings.LastIndexByte(hosts, '@'); at >= 0 {
		user, _, _ = strings.Cut(hosts[:at], ":")
		user, hosts = user+"@", hosts[at+1:]
	}
	parameters, err := url.ParseQuery(query)
	// An @ that comes later than this belongs to a password which has ended the host early.
	if err != nil || strings.Contains(path, "@") || user == "" && !hasPath && strings.Contains(query, "@") {
		return "", errors.New(encodePassword)
	}
	parameters.Del("password")
	parameters.Del("sslpassword")
	return strings.TrimSuffix("postgres://"+user+hosts+"/"+path+"?"+strings.ReplaceAll(parameters.Encode(), "+", "%20"), "?"), nil
}

// clientParameters are the parameters of libpq that pgx does not know, and would send to the server as
// settings. A security requirement is met or rejected, never ignored.
var clientParameters = map[string]func(config *pgconn.Config, value string) error{
	"fallback_application_name": ignore,
	"gssdelegation":             ignore,
	"gsslib":                    ignore,
	"keepalives":                ignore, // Go enables them
	"keepalives_count":          ignore,
	"keepalives_idle":           ignore,
	"keepalives_interval":       ignore,
	"load_balance_hosts":        ignore,
	"sslcompression":            ignore,
	"sslkeylogfile":             ignore,

	"hostaddr":                 setHostAddress,
	"ssl_max_protocol_version": setTLSVersion(func(c *tls.Config, version uint16) { c.MaxVersion = version }),
	"ssl_min_protocol_version": setTLSVersion(func(c *tls.Config, version uint16) { c.MinVersion = version }),

	"gssencmode":          unsupported("use sslmode=verify-full", "disable", "prefer"),
	"oauth_client_id":     unsupported(usePassword),
	"oauth_client_secret": unsupported(usePassword),
	"oauth_issuer":        unsupported(usePassword),
	"oauth_scope":         unsupported(usePassword),
	"requirepeer":         unsupported("remove it"),
	"requiressl":          unsupported("use sslmode=require", "0"),
	"scram_client_key":    unsupported(usePassword),
	"scram_server_key":    unsupported(usePassword),
	"sslcrl":              unsupported(skipRevocation),
	"sslcrldir":           unsupported(skipRevocation),
}

const (
	usePassword    = "use a password or a client certificate"
	skipRevocation = "remove it to connect without checking for revoked certificates"
)

func applyClientParameters(config *pgconn.Config) error {
	for name, apply := range clientParameters {
		value := config.RuntimeParams[name]
		delete(config.RuntimeParams, name)
		if value == "" {
			continue
		}
		if err := apply(config, value); err != nil {
			return fmt.Errorf("the parameter %s %w", name, err) // the value may be a secret
		}
	}
	return nil
}

func ignore(*pgconn.Config, string) error { return nil }

// unsupported rejects every value but those that require nothing.
func unsupported(advice string, harmless ...string) func(*pgconn.Config, string) error {
	return func(_ *pgconn.Config, value string) error {
		if slices.Contains(harmless, value) {
			return nil
		}
		return errors.New("is not supported: " + advice)
	}
}

// setHostAddress replaces the DNS lookup. The certificate is still checked against the host's name.
func setHostAddress(config *pgconn.Config, address string) error {
	network, _ := pgconn.NetworkAddress(config.Host, config.Port)
	several := slices.ContainsFunc(config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != config.Host })
	if network != "tcp" || several || net.ParseIP(address) == nil {
		return errors.New("must be the IP address of the URL's only host: otherwise give the addresses as hosts")
	}
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{address}, nil }
	return nil
}

var tlsVersions = map[string]uint16{"tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}

func setTLSVersion(set func(*tls.Config, uint16)) func(*pgconn.Config, string) error {
	return func(config *pgconn.Config, name string) error {
		version, ok := tlsVersions[strings.ToLower(name)]
		if !ok {
			return errors.New("must be a version such as TLSv1.3")
		}
		if config.TLSConfig != nil {
			set(config.TLSConfig, version)
		}
		for _, fallback := range config.Fallbacks {
			if fallback.TLSConfig != nil {
				set(fallback.TLSConfig, version)
			}
		}
		return nil
	}
}

// The parameter options is a command line for the server, in which a backslash escapes a space.
var (
	searchPathOption = regexp.MustCompile(`(?:^|\s)(?:-c\s*|--)(?i:search[_-]path)=((?:\\.|[^\s\\])*)`)
	escapedCharacter = regexp.MustCompile(`\\(.)`)
)

// takeSearchPath removes the search path from the parameters of a connection, and returns it.
func takeSearchPath(parameters map[string]string) (path string) {
	for _, match := range searchPathOption.FindAllStringSubmatch(parameters["options"], -1) {
		path = escapedCharacter.ReplaceAllString(match[1], "$1")
	}
	parameters["options"] = searchPathOption.ReplaceAllString(parameters["options"], "")
	if strings.TrimSpace(parameters["options"]) == "" {
		delete(parameters, "options")
	}
	path = cmp.Or(parameters["search_path"], path)
	delete(parameters, "search_path")
	return path
}
