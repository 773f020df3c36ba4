package valuestore

import (
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// A credentialChain takes the credentials of the first source that has some, and is anonymous if none
// has. Unlike the library's chain, it keeps the sources' errors, which explain a denied request.
type credentialChain struct {
	sources []credentialSource
	// current is nil while anonymous. The library serializes the calls that use it.
	current credentials.Provider
	outcome atomic.Pointer[string]
}

type credentialSource struct {
	name     string
	provider credentials.Provider
}

func newCredentialChain(role credentials.Provider) *credentialChain {
	return &credentialChain{sources: []credentialSource{
		{"environment", &credentials.EnvAWS{}},
		{"profile", &credentials.FileAWSCredentials{}},
		{"role", role},
	}}
}

// quotedLine matches the errors of the parser of profiles. They quote a line, which may hold a secret.
var quotedLine = regexp.MustCompile(`(?s)(key-value delimiter not found|empty key name|missing closing key quote|unclosed section).*`)

func (c *credentialChain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	var outcomes []string
	defer func() { c.outcome.Store(new(strings.Join(outcomes, "; "))) }()
	for _, source := range c.sources {
		value, err := source.provider.RetrieveWithCredContext(cc)
		switch {
		case err != nil:
			outcomes = append(outcomes, source.name+": "+quotedLine.ReplaceAllString(err.Error(), "malformed file: $1"))
		case value.AccessKeyID == "" && value.SecretAccessKey == "":
			outcomes = append(outcomes, source.name+": none")
		default:
			outcomes = append(outcomes, source.name+": used")
			c.current = source.provider
			return value, nil
		}
	}
	c.current = nil
	return credentials.Value{SignerType: credentials.SignatureAnonymous}, nil
}

func (c *credentialChain) Retrieve() (credentials.Value, error) {
	return c.RetrieveWithCredContext(nil)
}

func (c *credentialChain) IsExpired() bool { return c.current == nil || c.current.IsExpired() }

// String says what each source returned when it was last asked.
func (c *credentialChain) String() string {
	if outcome := c.outcome.Load(); outcome != nil {
		return *outcome
	}
	return "none"
}
