//go:build slow

package console_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	proxyConfig = "../../../deploy/oauth2-proxy.cfg"
	// idTokenLifetime must exceed cookie_refresh in proxyConfig.
	idTokenLifetime = 70 * time.Second

	// The people are those of testdata/provider.mjs.
	ann     = "oidc/corp/ann@example.com"
	ben     = "oidc/corp/ben@example.com"
	finance = "group/corp/finance"
)

// company is a node behind oauth2-proxy, and an identity provider.
type company struct {
	*site
	proxyURL string
	// idTokens has the provider's output.
	idTokens *bufio.Scanner
	// direct trusts the node, the proxy and the provider, and has no cookies.
	direct *http.Client
}

func startCompany(t *testing.T) *company {
	t.Helper()
	prereqtest.Chromium(t)
	proxyBinary := prereqtest.Binary(t, cmp.Or(os.Getenv("HOLDFAST_TEST_OAUTH2_PROXY"), "oauth2-proxy"))

	addrs := nodetest.FreeAddrs(t, 2)
	issuerURL, proxyURL, secret := "https://"+addrs[0], "https://"+addrs[1], rand.Text()
	web := newAuthority(t)("web", certs.RoleNode) // not the cluster's CA, as in production
	output := startProvider(t, issuerURL, proxyURL+"/oauth2/callback", secret, web)

	var clusterCA string
	s := startTLSSite(t, func(c *node.Config) {
		clusterCA = c.TLS.CA
		c.Issuers = []oidc.Issuer{{
			Alias: "corp", URL: issuerURL, Audience: "holdfast", NameClaim: "email", GroupsClaim: []string{"groups"}, RootCAs: poolOf(t, web.CA),
			Rules: []oidc.Rule{{Group: "staff", Role: registry.RoleOperator}},
		}}
	})
	s.runWorker(t, handleApproval)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: poolOf(t, web.CA, clusterCA)}}
	t.Cleanup(transport.CloseIdleConnections)
	c := &company{s, proxyURL, bufio.NewScanner(output), &http.Client{Transport: transport, Timeout: nodetest.Patience}}
	c.awaitStatus(t, issuerURL+"/.well-known/openid-configuration", "", http.StatusOK)

	proxy := exec.CommandContext(t.Context(), proxyBinary, "--config", proxyConfig,
		"--oidc-issuer-url", issuerURL, "--provider-ca-file", web.CA, "--upstream", "https://"+s.Nodes[0].HTTPAddr(),
		"--redirect-url", proxyURL+"/oauth2/callback", "--https-address", addrs[1], "--tls-cert-file", web.Cert, "--tls-key-file", web.Key)
	proxy.Env = []string{"OAUTH2_PROXY_CLIENT_SECRET=" + secret, "OAUTH2_PROXY_COOKIE_SECRET=" + (rand.Text() + rand.Text())[:32], "SSL_CERT_FILE=" + clusterCA}
	startProcess(t, proxy)
	c.awaitStatus(t, proxyURL+"/ping", "", http.StatusOK)
	return c
}

// startProvider starts oidc-provider, and returns its output.
func startProvider(t *testing.T, issuerURL, callback, secret string, web certs.Files) io.Reader {
	t.Helper()
	nodeJS := prereqtest.Binary(t, "node")
	library := filepath.Join(cmp.Or(os.Getenv("HOLDFAST_TEST_OIDC_PROVIDER"), "node_modules/oidc-provider"), "lib/index.js")
	if _, err := os.Stat(library); err != nil {
		prereqtest.Missing(t, "this test needs oidc-provider: run npm ci in internal/app/console, or set HOLDFAST_TEST_OIDC_PROVIDER to its directory")
	}
	provider := exec.CommandContext(t.Context(), nodeJS, "testdata/provider.mjs",
		library, issuerURL, callback, secret, web.Cert, web.Key, fmt.Sprint(idTokenLifetime.Seconds()))
	output, err := provider.StdoutPipe()
	check(t, err)
	startProcess(t, provider)
	return output
}

// startProcess starts a command that ends with the test's context, and logs its errors.
func startProcess(t *testing.T, command *exec.Cmd) {
	t.Helper()
	command.Stderr = t.Output()
	check(t, command.Start())
	t.Cleanup(func() { _ = command.Wait() }) // it reports the kill
}

func poolOf(t *testing.T, files ...string) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, file := range files {
		text, err := os.ReadFile(file)
		check(t, err)
		pool.AppendCertsFromPEM(text)
	}
	return pool
}

func handleApproval(w *work.Worker) {
	work.Handle(w, "refund", func(ctx context.Context, run *work.Run, approver string) (bool, error) {
		prompt := work.Prompt{Title: "Refund?", Approvers: []string{approver}}
		return work.QuestionWith[bool](ctx, run, "approve", time.Hour, prompt).Await(ctx)
	})
}

// awaitStatus waits until a GET request, with a bearer token unless that is empty, gets a status.
func (c *company) awaitStatus(t *testing.T, address, token string, want int) {
	t.Helper()
	nodetest.Eventually(t, fmt.Sprint(address, " responds with ", want), func() error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		check(t, err)
		if token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}
		response, err := c.direct.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != want {
			return fmt.Errorf("it responds with %s", response.Status)
		}
		return nil
	})
}

func (b *browser) visit(address string) {
	b.t.Helper()
	b.do("visit "+address, chromedp.Navigate(address))
}

// signIn fills in the provider's form, and waits for the console.
func (b *browser) signIn(person string) {
	b.t.Helper()
	b.await("the provider asks who is there", `Boolean(document.querySelector('[name=person]'))`)
	b.typeInto("[name=person]", person+kb.Enter)
	b.await("the console is back", `Boolean(document.querySelector('main:not([aria-busy])'))`)
}

// signInElsewhere replaces the proxy's session from another tab.
func (b *browser) signInElsewhere(person string) {
	b.t.Helper()
	ctx, closeTab := chromedp.NewContext(b.ctx)
	defer closeTab()
	check(b.t, chromedp.Do(ctx))
	tab := &browser{t: b.t, ctx: ctx, base: b.base}
	tab.visit(b.base + "/oauth2/start?rd=/ui/nodes")
	tab.signIn(person)
}

// fetch returns the status and the body of a response to the page, or the error.
func (b *browser) fetch(address, options string) string {
	b.t.Helper()
	b.do("fetch "+address, chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`window.fetched = ''
		void fetch(%q, %s).then(async (r) => r.status + ' ' + await r.text(), String).then((text) => { window.fetched = text })`, address, options)))
	b.await("there is a response", "Boolean(window.fetched)")
	return evaluate[string](b, "window.fetched")
}

// approval returns the options of a fetch that approves a job's question.
func approval(job, contentType, mode string) string {
	return fmt.Sprintf(`{method: 'POST', credentials: 'include', mode: %q, headers: {'Content-Type': %q}, body: JSON.stringify({job_id: %q, name: 'approve', value: true})}`,
		mode, contentType, job)
}

func (in *inbox) stillAsks(id string) {
	in.t.Helper()
	page, err := in.site.ListQuestions(in.t.Context(), registry.QuestionFilter{ProcessID: id}, registry.PageRequest{})
	check(in.t, err)
	if len(page.Items) != 1 {
		in.t.Fatalf("%s has %d open questions, want 1", id, len(page.Items))
	}
}

func (b *browser) usableWhenNarrow() {
	b.t.Helper()
	b.size(320, 740)
	defer b.size(1280, 900)
	b.await("the page fits", "document.documentElement.scrollWidth <= 320")
	b.picture()
	b.accessible()
}

// TestSignIn uses the configuration of oauth2-proxy that users copy. Ann stays signed in throughout,
// so that her first ID token ages while the other subtests run.
func TestSignIn(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	member, other := openBrowser(t, c.proxyURL), openBrowser(t, c.proxyURL)
	member.visit(c.proxyURL + "/ui/inbox")
	member.signIn("ann")
	expired := time.After(idTokenLifetime)
	if !c.idTokens.Scan() {
		t.Fatal("the provider has printed no ID token")
	}
	firstIDToken := c.idTokens.Text()
	callerURL := "https://" + c.Nodes[0].HTTPAddr() + "/ui/caller.json"
	c.awaitStatus(t, callerURL, firstIDToken, http.StatusOK)

	for _, test := range []struct {
		name string
		in   *browser
		run  func(*testing.T, *company, *inbox)
	}{
		{"member", member, testMemberApproves},
		{"stream", member, testStreamThroughProxy},
		{"other origins", member, testOtherOrigins},
		{"non-member", other, testNonMember},
		{"ended session", other, testEndedSession},
		{"another person", other, testAnotherPerson},
		{"revoked", other, testRevokedPerson},
		{"blocked", other, testBlockedPerson},
		{"no role", other, testPersonWithoutRole},
		{"refresh", member, func(t *testing.T, c *company, in *inbox) {
			in.ask("refund", "later", finance)
			in.openOwn()
			<-expired
			c.awaitStatus(t, callerURL, firstIDToken, http.StatusUnauthorized)
			in.click("Approve: Refund?, later")
			in.returns("later", "true")
			in.offers("#notice, #who", "Signed in as "+ann+",")
		}},
	} {
		passed := t.Run(test.name, func(t *testing.T) {
			in := &inbox{test.in.in(t), c.site, strings.ReplaceAll(test.name, " ", "-")}
			test.run(t, c, in)
			in.fine()
		})
		if !passed {
			return // the later ones need its session
		}
	}
}

func testMemberApproves(_ *testing.T, _ *company, in *inbox) {
	in.ask("refund", "by-group", finance)
	in.ask("refund", "by-name", ann)
	in.openOwn()
	in.see("Signed in as "+ann, "Approvers: "+finance, "Approvers: "+ann)
	in.offers("#leave", "")
	for _, id := range []string{"by-group", "by-name"} {
		in.click("Approve: Refund?, " + id)
		in.returns(id, "true")
	}
	in.usableWhenNarrow()
	in.open("process?id=by-group")
	in.clickRow("Refund?, question, approved")
	in.panelHas("Answered by\n" + ann)
}

func testStreamThroughProxy(t *testing.T, c *company, in *inbox) {
	in.ask("refund", "watched", finance) // its stream stays open, so no buffer is flushed by its end
	in.do("watch", chromedp.Evaluate[chromedp.Void](`window.source = new EventSource('/api/v1/WatchEvents?process_id=watched')
		source.onmessage = () => { window.streamed = true }
		void 0`))
	in.await("an event arrives on the open stream", "Boolean(window.streamed) && source.readyState === EventSource.OPEN")
	for _, path := range []string{"/api/v1/WatchEvents?process_id=watched", "/ui/journal/EventsAfter", "/ui/caller.json"} {
		c.awaitStatus(t, c.proxyURL+path, "", http.StatusUnauthorized)
	}
}

func testOtherOrigins(t *testing.T, c *company, in *inbox) {
	in.ask("refund", "forged", finance)
	answerURL := c.proxyURL + "/api/v1/AnswerJob"
	foreign := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		// The field's name and value form JSON.
		fmt.Fprintf(w, `<form method="post" enctype="text/plain" action="%s">
			<input name='{"job_id":"forged","name":"approve","value":true,"request_id":"' value='"}'></form>`, answerURL)
	}))
	defer foreign.Close()
	for origin, rejection := range map[string]string{
		// Another port is the same site, so the cookie is sent and the request reaches the node.
		foreign.URL: "cross-origin requests are not allowed",
		// Another site gets the proxy's empty 401.
		strings.Replace(foreign.URL, "127.0.0.1", "localhost", 1): "{}",
	} {
		in.visit(origin)
		in.fetch(answerURL, approval("forged", "text/plain", "no-cors"))
		in.fetch(answerURL, approval("forged", "application/json", "cors"))
		in.do("submit the form", chromedp.Evaluate[chromedp.Void]("void document.forms[0].submit()"))
		in.see(rejection)
		in.stillAsks("forged")
	}
	in.openOwn()
	if got := in.fetch(answerURL, approval("forged", "application/json", "cors")); !strings.HasPrefix(got, "200") {
		t.Errorf("the same call from the console's origin got %s", got)
	}
}

func testNonMember(t *testing.T, c *company, in *inbox) {
	in.ask("refund", "not-his", finance)
	in.visit(c.proxyURL + "/ui/inbox?label=test%3D" + in.label)
	in.signIn("ben")
	in.see("Signed in as "+ben, "1 open question", "Only its approvers may answer.")
	in.offers(".question button", "")
	if got := in.fetch("/api/v1/AnswerJob", approval("not-his", "application/json", "cors")); !strings.HasPrefix(got, "403") || !strings.Contains(got, "approver") {
		t.Errorf("a direct call got %s", got)
	}
	in.stillAsks("not-his")
}

func testEndedSession(_ *testing.T, _ *company, in *inbox) {
	signOut := func() {
		in.fetch("/oauth2/sign_out", "{redirect: 'manual'}")
		in.see("Your session has ended. Showing the last data received.", "Only its approvers may answer.")
		in.offers("#who, #login", "")
	}
	signOut()
	in.usableWhenNarrow()
	in.click("Sign in again")
	in.signIn("ben")
	in.see("Signed in as "+ben, "1 open question")

	signOut()
	in.do("mark the page", chromedp.Evaluate[chromedp.Void]("void (window.marked = true)"))
	in.signInElsewhere("ben")
	in.see("Signed in as " + ben)
	in.await("the page has recovered without a reload", `window.marked && !document.getElementById('notice').textContent`)
}

func testAnotherPerson(_ *testing.T, _ *company, in *inbox) {
	in.signInElsewhere("ann")
	in.await("the page has reloaded", "!window.marked")
	in.see("Signed in as " + ann)
	in.click("Approve: Refund?, not-his")
	in.returns("not-his", "true")
	in.signInElsewhere("ben")
	in.see("Signed in as " + ben)
}

func testRevokedPerson(t *testing.T, c *company, in *inbox) {
	check(t, c.RevokePerson(t.Context(), ben, false))
	// An ID token has its time of issue in whole seconds, so the revocation covers the rest of this one.
	revocationPassed := time.After(time.Second)
	in.open("inbox")
	in.see("Sign-in required.", "Your session has ended.", "was revoked")
	in.offers("#who, #login", "")
	in.usableWhenNarrow()
	<-revocationPassed
	in.click("Sign in again")
	in.signIn("ben")
	in.see("Signed in as "+ben, "Inbox")
}

func testBlockedPerson(t *testing.T, c *company, in *inbox) {
	check(t, c.RevokePerson(t.Context(), ben, true))
	in.see("Access denied.", "ben@example.com is blocked")
	in.offers("#who, #login, .question", "")
}

func testPersonWithoutRole(_ *testing.T, c *company, in *inbox) {
	in.visit(c.proxyURL + "/oauth2/start?rd=/ui/")
	in.signIn("cy")
	in.see("Access denied.", "oidc/corp/cy@example.com has no role", "[<i>guests]")
	in.usableWhenNarrow()
}

// TestSignIn_OtherProxies has the responses that oauth2-proxy does not give with our configuration.
func TestSignIn_OtherProxies(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	forward := proxyTo(s.Nodes[0].HTTPAddr())
	var status atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		code := int(status.Load())
		if code == 0 {
			forward.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Location", s.front.URL) // another origin, like a provider
		w.WriteHeader(code)
		io.WriteString(w, "<html>The proxy's own page</html>")
	}))
	t.Cleanup(proxy.Close)
	b := openBrowser(t, proxy.URL)
	b.open("inbox")
	for code, text := range map[int]string{
		http.StatusFound: "Your session has ended.", http.StatusUnauthorized: "Your session has ended.", http.StatusBadGateway: "This node is unreachable.",
	} {
		status.Store(int64(code))
		b.refresh()
		b.see(text)
		status.Store(0)
		b.refresh()
		b.await("the page has recovered", `!document.getElementById('notice').textContent`)
	}
	b.fine()
}

func TestAnswerAs(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1, func(c *node.Config) { c.AnswerAs = []string{"oidc/corp/<i>ann", finance} })
	s.runWorker(t, handleApproval)
	in := &inbox{openBrowser(t, s.front.URL), s, "dev"}
	in.ask("refund", "ours", finance)
	in.ask("refund", "theirs", "group/corp/legal")
	in.openOwn()
	in.see("Answering as oidc/corp/<i>ann, "+finance, "Only its approvers may answer.")
	in.offers(".questions li:last-child button", "")
	in.click("Approve: Refund?, ours")
	in.returns("ours", "true")
	in.fine()
}
