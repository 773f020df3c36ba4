package dburl

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestClientParameters_SecurityIsNeverIgnored(t *testing.T) {
	for _, parameter := range []string{"gssencmode=require", "sslcrl=revoked.pem", "requiressl=1", "requirepeer=postgres", "ssl_min_protocol_version=3", "hostaddr=name"} {
		name, _, _ := strings.Cut(parameter, "=")
		if _, err := Parse("postgres://u@127.0.0.1/d?"+parameter, "test"); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", parameter, err)
		}
	}
	config, err := pgconn.ParseConfig("postgres://u@127.0.0.1:1,127.0.0.1:2/d?sslmode=require&ssl_min_protocol_version=TLSv1.3")
	if err != nil {
		t.Fatal(err)
	}
	err = applyClientParameters(config)
	if err != nil || config.TLSConfig.MinVersion != tls.VersionTLS13 || config.Fallbacks[0].TLSConfig.MinVersion != tls.VersionTLS13 {
		t.Errorf("not every host requires TLS 1.3: %v", err)
	}
}
