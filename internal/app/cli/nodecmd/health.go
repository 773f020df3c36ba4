package nodecmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

type healthReport struct {
	URL    string `json:"url"`
	Answer string `json:"answer"`
}

func Health(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, start Starter, version string) *cobra.Command {
	g := &group{term, conn, env, start, version}
	var httpAddr string
	var ready bool
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Probe the liveness or readiness of the local node",
		Long: `Probes the HTTP address of one node, for service managers and containers that have no
HTTP client. Exit code 0 means healthy. It reads the same environment variables as
serve, so it needs no flags next to a node that is configured through them.

By default it checks liveness: restart the node if the probe fails. With --ready it
checks that the node can serve reads: if that fails, stop routing traffic to the node,
but do not restart it.`,
		Example: "  holdfast health --http-addr 127.0.0.1:8400\n  holdfast health --ready",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&httpAddr, "http-addr", loopback(7400+httpPortOffset), "HTTP `address` of the node")
	cmd.Flags().BoolVar(&ready, "ready", false, "check readiness (the node can serve reads) instead of liveness")
	config.FromEnv(cmd.Flags(), "http-addr")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		addr, err := rules.Address(httpAddr)
		if err != nil {
			return g.env.Blame(cmdline.Usagef("--http-addr", "--http-addr %v", err))
		}
		host, port, _ := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			host = "127.0.0.1"
		}
		scheme, path := "http://", "/healthz"
		if g.conn.TLS.CA != "" {
			scheme = "https://"
		}
		if ready {
			path = "/readyz"
		}
		report := healthReport{URL: scheme + net.JoinHostPort(host, port) + path}
		ctx, cancel := context.WithTimeout(cmd.Context(), g.conn.Timeout)
		defer cancel()
		report.Answer, err = askHealth(ctx, report.URL)
		return g.term.EmitResult(report, err, ui.Message(report.Answer))
	}
	return cmd
}

// askHealth returns the response body. A status other than 200 is an error.
func askHealth(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	// The certificate is for the address that others use, and nothing secret is sent.
	node := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	response, err := node.Do(request)
	if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
		return "", err
	}
	if err != nil {
		return "", fmt.Errorf("%w: check that this is the node's --http-addr, and that --tls-ca is set if and only if the node uses TLS", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 4096))
	answer := strings.TrimSpace(string(text))
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, answer)
	}
	return answer, err
}
