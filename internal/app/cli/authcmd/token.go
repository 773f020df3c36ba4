// Package authcmd has the commands cert and token.
package authcmd

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Token(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("token", "Manage bearer tokens for clients without a certificate",
		`In a cluster that uses TLS every client must authenticate, either with a certificate
(mTLS) or with a bearer token, which is easier to distribute, restrict and revoke.`,
		"  holdfast token create --name mailer --role app --kinds email\n  holdfast token list",
		g.tokenCreate(), g.tokenList(), g.tokenRevoke())
}

func (g *group) tokenCreate() *cobra.Command {
	var request registry.TokenRequest
	var scope registry.SessionScope
	var life time.Duration
	cmd := &cobra.Command{
		Use:   "create --name NAME --role ROLE",
		Short: "Create a token",
		Long: `Creates a token and prints it once; the cluster stores only its hash. Clients supply it
through HOLDFAST_TOKEN_FILE or HOLDFAST_TOKEN. The roles are:

  operator   full access
  observer   read everything except lease tokens
  app        register, read and run processes, and create session tokens
  submitter  submit, signal and read jobs
  approver   list and answer questions, but not read their jobs
  session    read, signal and cancel the processes granted to its session
  monitor    read metrics and health, but no jobs
  archiver   run "holdfast archive run"
  backup     run "holdfast backup save"

--kinds and --kind-prefixes restrict an observer, app, submitter, approver or session to
the kinds that match either. Neither has wildcards.

--outbox lets an app or submitter run "holdfast outbox run" for that outbox. Its kinds
then bound what the outbox's rows can do.

A lease belongs to the name under which it was claimed, so when you rotate a token,
give the new one the same name.`,
		Example: `  holdfast token create --name mailer --role app --kinds email,sms
  holdfast token create --name shop --role submitter --kind-prefixes shop.
  holdfast token create --name finance --role approver --kinds refund
  holdfast token create --name relay --role submitter --outbox default
  holdfast token create --name agent-7 --role session --session s1 --ttl 1h
  holdfast token create --name prometheus --role monitor --output json`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&request.Name, "name", "", "`name` of the client that the token identifies")
	cmdline.BindWord(cmd.Flags(), &request.Role, "role", "`role` of the token: operator, observer, app, submitter, approver, session, monitor, archiver or backup")
	cmdline.BindList(cmd.Flags(), &request.Kinds, "kinds", nil, "restrict the token to these comma-separated process `kinds` (default all)")
	cmdline.BindList(cmd.Flags(), &request.KindPrefixes, "kind-prefixes", nil, "restrict the token to the kinds that begin with one of these comma-separated `prefixes`")
	cmd.Flags().StringVar(&request.Outbox, "outbox", "", "allow the token to relay the outbox with this `name`")
	cmdline.BindScope(cmd, &scope, "session", "frame")
	cmd.Flags().DurationVar(&life, "ttl", 90*24*time.Hour, "`duration` until the token expires, at most 8784h")
	cmdline.Require(cmd, "name", "role")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		// An unset shell variable must not yield a token for all kinds.
		if cmd.Flags().Changed("kind-prefixes") && len(request.KindPrefixes) == 0 {
			return cmdline.Usagef("--kind-prefixes", "--kind-prefixes is empty: name a prefix, or leave the flag out")
		}
		if cmd.Flags().Changed("outbox") && request.Outbox == "" {
			return cmdline.Usagef("--outbox", "--outbox is empty: name an outbox, or leave the flag out")
		}
		if cmd.Flags().Changed("kinds") && len(request.Kinds)+len(request.KindPrefixes) == 0 {
			return cmdline.Usagef("--kinds", "--kinds is empty: name a kind, or leave the flag out")
		}
		return nil
	}
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		if cmd.Flags().Changed("session") {
			request.Scope = &scope
		}
		request.TTLMs = uint64(max(0, life.Milliseconds()))
		secret, token, err := s.CreateToken(ctx, request)
		if err != nil {
			return err
		}
		created := struct {
			registry.Token
			Secret string `json:"secret"`
		}{token, secret}
		return g.term.Emit(created, func(t *ui.Table) {
			t.Row("token", secret)
			t.Row("id", token.ID)
			t.Row("expires", ui.Time(token.EndsAtMs))
			t.Line("Store the token now: it will not be shown again.")
		})
	})
	return cmd
}

func (g *group) tokenList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the valid tokens",
		Long:    "Lists the tokens that are valid, without their secrets.",
		Example: "  holdfast token list\n  holdfast token list --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			tokens, err := s.ListTokens(ctx)
			return g.term.EmitResult(tokens, err, func(t *ui.Table) {
				t.Header(len(tokens), "no tokens", "ID", "NAME", "ROLE", "RESTRICTED TO", "EXPIRES", "CREATED BY")
				for _, token := range tokens {
					t.Row(token.ID, token.Name, token.Role.String(), limits(&token), ui.Time(token.EndsAtMs), token.MadeBy)
				}
			})
		}),
	}
}

// limits says what a token is limited to.
func limits(token *registry.Token) string {
	text := rules.DescribeKinds(rules.CallerWith(token))
	if token.Scope != nil {
		text = strings.TrimSuffix(fmt.Sprintf("session %s, %s", token.Scope.ScopeID(), text), ", ")
	}
	if token.Outbox != "" {
		text = strings.TrimSuffix(fmt.Sprintf("outbox %s, %s", token.Outbox, text), ", ")
	}
	return text
}

func (g *group) tokenRevoke() *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke a token",
		Long: `Revokes a token, and the session tokens that were created with it. Once the command
returns, writes with them are rejected; open streams close within seconds. Revoking a
token that does not exist is not an error.`,
		Example: "  holdfast token revoke 0123456789abcdef",
		Args:    cmdline.One("token id"),
		RunE: func(cmd *cobra.Command, args []string) error {
			// Otherwise passing the token's name would appear to succeed, and revoke nothing.
			if !tokenIDs.MatchString(args[0]) {
				return cmdline.Usagef("token id", "this is not the id of a token: expected 16 lowercase hex digits, as shown by `holdfast token list`")
			}
			return g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
				err := s.RevokeToken(ctx, args[0])
				return g.term.EmitResult(struct {
					ID string `json:"id"`
				}{args[0]}, err, ui.Message("revoked token "+args[0]))
			})(cmd, args)
		},
	}
}

var tokenIDs = regexp.MustCompile(`^[0-9a-f]{16}$`)
