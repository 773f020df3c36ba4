package cli

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) tokenCommand() *cobra.Command {
	return noun("token", "Make and revoke tokens, for callers without a certificate",
		`In a cluster with certificates every caller says who it is: with a certificate, or
with a token, which is easier to hand out, to limit and to take back.`,
		"  holdfast token create --name mailer --role app --kinds email\n  holdfast token list",
		a.tokenCreate(), a.tokenList(), a.tokenRevoke())
}

func (a *app) tokenCreate() *cobra.Command {
	var request registry.TokenRequest
	var scope registry.SessionScope
	var life time.Duration
	cmd := &cobra.Command{
		Use:   "create --name NAME --role ROLE",
		Short: "Make a token",
		Long: `Makes a token and shows it, once: the cluster keeps only its hash. Callers send it
by HOLDFAST_TOKEN_FILE or HOLDFAST_TOKEN. The roles:

  operator  may do everything
  observer  may read everything, except the tokens of leases
  app       may register, read and run processes, and make tokens for sessions
  session   may read, signal and cancel what its session has a grant of

A lease belongs to the name under which it was claimed. So give the token that
replaces another one the same name.`,
		Example: `  holdfast token create --name mailer --role app --kinds email,sms
  holdfast token create --name agent-7 --role session --session s1 --ttl 1h
  holdfast token create --name prometheus --role observer --output json`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&request.Name, "name", "", "who or what the token is for, a `text`")
	bindWord(cmd.Flags(), &request.Role, "role", "operator, observer, app or session: what its holder may do, a `role`")
	bindList(cmd.Flags(), &request.Kinds, "kinds", nil, "only processes of these `kinds`, separated by commas (default all)")
	bindScope(cmd, &scope, "session", "frame")
	cmd.Flags().DurationVar(&life, "ttl", 90*24*time.Hour, "how long it is valid, a `duration` of at most 8784h")
	require(cmd, "name", "role")
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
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
		return a.emit(created, func(t *table) {
			t.row("token", secret)
			t.row("id", token.ID)
			t.row("ends", atTime(token.EndsAtMs))
			t.line("It is not shown again.")
		})
	})
	return cmd
}

func (a *app) tokenList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the valid tokens",
		Long:    "Lists the tokens that are valid, without their secrets.",
		Example: "  holdfast token list\n  holdfast token list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			tokens, err := s.ListTokens(ctx)
			if err != nil {
				return err
			}
			return a.emit(tokens, func(t *table) {
				if len(tokens) == 0 {
					t.line("no tokens")
					return
				}
				t.row("ID", "NAME", "ROLE", "ONLY FOR", "ENDS", "MADE BY")
				for _, token := range tokens {
					t.row(token.ID, token.Name, token.Role.String(), limits(&token), atTime(token.EndsAtMs), token.MadeBy)
				}
			})
		}),
	}
}

// limits says what a token is limited to.
func limits(token *registry.Token) string {
	text := strings.Join(token.Kinds, ", ")
	if token.Scope != nil {
		text = strings.TrimSuffix(fmt.Sprintf("session %s, %s", token.Scope.ScopeID(), text), ", ")
	}
	return text
}

func (a *app) tokenRevoke() *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "End a token",
		Long: `Ends a token, and the tokens of sessions that were made with it. Once the command
returns, nothing is written with them any more; streams end within seconds. It is no
error if there is no such token.`,
		Example: "  holdfast token revoke 0123456789abcdef",
		Args:    one("token id"),
		RunE: func(cmd *cobra.Command, args []string) error {
			// Otherwise somebody who gives the name believes that the token has ended.
			if !tokenIDs.MatchString(args[0]) {
				return wrongUsage("token id", "this is not the id of a token, which has 16 digits of 0-9 and a-f: token list shows them")
			}
			return a.calls(func(ctx context.Context, s server, args []string) error {
				if err := s.RevokeToken(ctx, args[0]); err != nil {
					return err
				}
				return a.emit(struct {
					ID string `json:"id"`
				}{args[0]}, func(t *table) { t.line("the token " + args[0] + " is not valid any more") })
			})(cmd, args)
		},
	}
}

var tokenIDs = regexp.MustCompile(`^[0-9a-f]{16}$`)
