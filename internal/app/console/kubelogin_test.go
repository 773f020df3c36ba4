//go:build slow

package console_test

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestSignInWithKubelogin runs the manual's shell function for the CLI. It is in this package to share
// the identity provider of [TestSignIn].
func TestSignInWithKubelogin(t *testing.T) {
	t.Parallel()
	bash := prereqtest.Binary(t, "bash")
	jq := prereqtest.Binary(t, "jq")
	kubelogin := prereqtest.Binary(t, cmp.Or(os.Getenv("HOLDFAST_TEST_KUBELOGIN"), "kubelogin"))
	page, err := os.ReadFile("../../../docs/operations/sign-in.md")
	check(t, err)
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	check(t, err)

	addrs := nodetest.FreeAddrs(t, 2)
	issuerURL, issue := "https://"+addrs[0], newAuthority(t)
	web := issue("web", certs.RoleNode)
	startProvider(t, issuerURL, "https://127.0.0.1/unused", "unused", web)
	cluster := nodetest.Start(t, 1, func(c *node.Config) {
		c.TLS = issue(c.ID, certs.RoleNode)
		c.Issuers = []oidc.Issuer{{
			Alias: "corp", URL: issuerURL, Audience: "holdfast", Clients: []string{"holdfast-cli"}, NameClaim: "email", GroupsClaim: []string{"groups"},
			RootCAs: poolOf(t, web.CA), Rules: []oidc.Rule{{Group: "staff", Role: registry.RoleOperator}},
		}}
	})
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: poolOf(t, web.CA)}}
	t.Cleanup(transport.CloseIdleConnections)
	jar, err := cookiejar.New(nil)
	check(t, err)
	c := &company{direct: &http.Client{Transport: transport, Jar: jar, Timeout: nodetest.Patience}}
	c.awaitStatus(t, issuerURL+"/.well-known/openid-configuration", "", http.StatusOK)

	recipe := regexp.MustCompile(`(?s)holdfast\(\) \{.*?\n\}`).FindString(string(page))
	shell := exec.CommandContext(t.Context(), bash, "-ec", fmt.Sprintf(`
		kubelogin() { %q "$@" --skip-open-browser --listen-address %s --certificate-authority %q; }
		%s
		holdfast job list
		holdfast token list`, kubelogin, addrs[1], web.CA, strings.Replace(recipe, "https://login.example.com", issuerURL, 1)))
	shell.Env = []string{
		"HOME=" + t.TempDir(), "PATH=" + filepath.Dir(binary) + string(os.PathListSeparator) + filepath.Dir(jq),
		"HOLDFAST_ADDRS=" + cluster.Addrs()[0], "HOLDFAST_TLS_CA=" + web.CA,
	}
	var output strings.Builder
	shell.Stdout = &output
	messages, err := shell.StderrPipe()
	check(t, err)
	check(t, shell.Start())
	logins := 0
	for lines := bufio.NewScanner(messages); lines.Scan(); {
		t.Log(lines.Text())
		if address := regexp.MustCompile(`http://localhost:\d+`).FindString(lines.Text()); address != "" {
			logins++
			form, err := c.direct.Get(address)
			check(t, err)
			check(t, form.Body.Close())
			c.awaitStatus(t, form.Request.URL.String()+"?person=ann", "", http.StatusOK)
		}
	}
	if err := shell.Wait(); err != nil || logins != 1 || !strings.Contains(output.String(), ann) {
		t.Errorf("after %d logins: %v, with the output:\n%s", logins, err, &output)
	}
}
