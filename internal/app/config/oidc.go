package config

import (
	"crypto/x509"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// issuerFile is the file of --oidc-config.
type issuerFile struct{ configFile }

// fields maps the keys of a YAML mapping to where their values go.
type fields map[string]any

// clientList is the only list that may be empty, which then accepts no further client.
type clientList []string

// claimPath is the name of a claim, or the list of names that leads to a nested claim. A name is
// never split at its dots, because claims such as https://example.com/groups have some.
type claimPath []string

// UnmarshalYAML implements [yaml.Unmarshaler].
func (p *claimPath) UnmarshalYAML(value *yaml.Node) error {
	if value.Kind == yaml.ScalarNode {
		*p = make(claimPath, 1)
		return value.Decode(&(*p)[0])
	}
	return value.Decode((*[]string)(p))
}

var validAlias = regexp.MustCompile(`^[\w.-]{1,32}$`)

func (s *Settings) readIssuers(secure bool) (issuers []oidc.Issuer, err error) {
	if s.oidcFile == "" {
		return nil, nil
	}
	if !secure {
		return nil, Invalid("--oidc-config", "--oidc-config requires TLS: set --tls-ca, --tls-cert and --tls-key")
	}
	f := issuerFile{configFile{name: s.oidcFile}}
	root, err := f.parse("--oidc-config", "it needs a list of issuers")
	if err != nil {
		return nil, err
	}
	var entries []yaml.Node
	if err := f.decode(root, fields{"issuers": &entries}, "issuers"); err != nil {
		return nil, err
	}
	for _, entry := range entries {
		issuer, err := f.issuer(&entry)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(issuers, func(other oidc.Issuer) bool { return other.Alias == issuer.Alias || other.URL == issuer.URL }) {
			return nil, f.errorf(entry.Line, "", "an earlier issuer has the same alias or url")
		}
		issuers = append(issuers, issuer)
	}
	return issuers, nil
}

func (f *issuerFile) issuer(entry *yaml.Node) (oidc.Issuer, error) {
	issuer := oidc.Issuer{NameClaim: "sub", GroupsClaim: []string{"groups"}}
	var caFile string
	var ruleEntries []yaml.Node
	err := f.decode(entry, fields{
		"alias": &issuer.Alias, "url": &issuer.URL, "audience": &issuer.Audience, "rules": &ruleEntries,
		"name-claim": &issuer.NameClaim, "groups-claim": (*claimPath)(&issuer.GroupsClaim), "ca-file": &caFile,
		"clients": (*clientList)(&issuer.Clients), "combine-kinds": &issuer.CombineKinds,
	}, "alias", "url", "audience", "rules")
	switch {
	case err != nil:
		return issuer, err
	case !validAlias.MatchString(issuer.Alias):
		return issuer, f.errorAt(entry, "alias", "use up to 32 letters, digits, dots, hyphens and underscores, such as corp")
	case !isIssuerURL(issuer.URL):
		return issuer, f.errorAt(entry, "url", "expected an https URL exactly as in the claim iss, without /.well-known/openid-configuration")
	case !slices.Contains([]string{"sub", "email", "oid"}, issuer.NameClaim):
		return issuer, f.errorAt(entry, "name-claim", "use sub, email or oid: providers do not promise that other claims identify one person")
	}
	if caFile != "" {
		if issuer.RootCAs, err = readCAs(caFile); err != nil {
			return issuer, f.errorAt(entry, "ca-file", err.Error())
		}
	}
	for _, ruleEntry := range ruleEntries {
		rule, err := f.rule(&ruleEntry)
		if err != nil {
			return issuer, err
		}
		issuer.Rules = append(issuer.Rules, rule)
	}
	return issuer, nil
}

func isIssuerURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Host != "" && u.User == nil && !strings.ContainsAny(text, "?#") && !strings.Contains(text, "/.well-known/")
}

func readCAs(path string) (*x509.CertPool, error) {
	text, err := userinput.ReadFile(path, maxConfigBytes)
	pool := x509.NewCertPool()
	if err == nil && !pool.AppendCertsFromPEM(text) {
		err = fmt.Errorf("%s has no certificate in PEM format", path)
	}
	return pool, err
}

func (f *issuerFile) rule(entry *yaml.Node) (rule oidc.Rule, err error) {
	var role string
	err = f.decode(entry, fields{"group": &rule.Group, "subject": &rule.Subject, "role": &role, "kinds": &rule.Kinds, "kind-prefixes": &rule.KindPrefixes}, "role")
	switch {
	case err != nil:
		return rule, err
	case (rule.Group == "") == (rule.Subject == ""):
		return rule, f.errorf(entry.Line, "", "a rule needs either a group or a subject")
	case rule.Role.UnmarshalText([]byte(role)) != nil || rule.Role == registry.RoleSession:
		return rule, f.errorAt(entry, "role", "use operator, observer, app, submitter, approver, monitor, archiver or backup")
	}
	request := registry.TokenRequest{Name: "person", Role: rule.Role, Kinds: rule.Kinds, KindPrefixes: rule.KindPrefixes, TTLMs: rules.PersonTokenMs}
	if err := rules.ValidateTokenRequest(request); err != nil {
		return rule, f.errorf(entry.Line, "", "%s", registry.AsError(err).Message)
	}
	return rule, nil
}

// decode stores the values of a mapping. Only a [clientList] may be empty, since an empty list of kinds
// would allow all.
func (f *issuerFile) decode(mapping *yaml.Node, into fields, required ...string) error {
	keys := strings.Join(slices.Sorted(maps.Keys(into)), ", ")
	if mapping = resolveAlias(mapping); mapping.Kind != yaml.MappingNode {
		return f.errorf(mapping.Line, "", "expected a mapping with the keys %s", keys)
	}
	var seen []string
	for pair := range slices.Chunk(mapping.Content, 2) {
		key, value := pair[0], resolveAlias(pair[1])
		target, known := into[key.Value]
		_, isClientList := target.(*clientList)
		mayBeEmpty := isClientList && value.Kind == yaml.SequenceNode
		lacksValue := isEmpty(value) && !mayBeEmpty || slices.ContainsFunc(value.Content, isEmpty)
		switch {
		case !known:
			return f.errorf(key.Line, key.Value, "unknown key; valid keys are %s", keys)
		case slices.Contains(seen, key.Value):
			return f.errorf(key.Line, key.Value, "duplicate key")
		case lacksValue:
			return f.errorf(key.Line, key.Value, "the value or one of its entries is empty: fill it in, or remove it")
		case value.Decode(target) != nil:
			return f.errorf(key.Line, key.Value, "expected %s", syntaxOf(target))
		}
		seen = append(seen, key.Value)
	}
	for _, key := range required {
		if !slices.Contains(seen, key) {
			return f.errorf(mapping.Line, "", "the key %s is missing", key)
		}
	}
	return nil
}

// syntaxOf describes the values that a target of [fields] accepts.
func syntaxOf(target any) string {
	switch target.(type) {
	case *string:
		return "a single value, not a list or a mapping"
	case *bool:
		return "true or false"
	case *claimPath:
		return "the name of a claim, or the path to a nested claim as a list, such as [realm_access, roles]"
	}
	return "a list, with its entries in [brackets] or after hyphens"
}

func isEmpty(value *yaml.Node) bool {
	value = resolveAlias(value)
	return value.Tag == "!!null" || value.Value == "" && len(value.Content) == 0
}

// errorAt returns an error for the line of a key that the mapping has.
func (f *issuerFile) errorAt(mapping *yaml.Node, key, text string) error {
	line := mapping.Line
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			line = pair[0].Line
		}
	}
	return f.errorf(line, key, "%s", text)
}
