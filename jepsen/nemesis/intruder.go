package nemesis

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// attemptTimeout bounds what an intruder tries.
const attemptTimeout = 5 * time.Second

// drawIntruder lets somebody try one way in after the other, at any node. A node
// that cannot say no in time has not let anybody in.
func drawIntruder(w *World, random *rand.Rand, _ *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	at := nodes[random.IntN(len(nodes))]
	number := random.Uint64()
	return Fault{
		Detail: "intruder at " + at.ID,
		Begin: func(ctx context.Context) error {
			i := &intruder{world: w, at: at, number: number}
			return errors.Join(i.posesAsNode(ctx), i.triesOldCredentials(ctx), i.reachesFurther(ctx))
		},
	}
}

type intruder struct {
	world  *World
	at     *localcluster.Node
	number uint64
}

// gotThrough notes an intrusion.
func (i *intruder) gotThrough(what string, args ...any) {
	i.world.found(history.Intrusion, "at %s: %s", i.at.ID, fmt.Sprintf(what, args...))
}

// posesAsNode dials as raft does, with certificates that are not those of a node
// and with all ids that everybody can learn.
func (i *intruder) posesAsNode(ctx context.Context) error {
	status, err := i.world.Admin.ClusterStatus(ctx)
	if err != nil {
		return nil // nobody to pose as now
	}
	member := status.Members[i.number%uint64(len(status.Members))]
	stranger, err := i.world.Cluster.Forge(member.ID, certs.RoleNode)
	if err != nil {
		return err
	}
	app, err := i.world.Cluster.Certificate("intruder", certs.RoleApp, certs.DefaultLife)
	if err != nil {
		return err
	}
	node, err := i.world.Cluster.Certificate("n0", certs.RoleNode, certs.DefaultLife)
	if err != nil {
		return err
	}
	for whose, files := range map[string]client.TLSFiles{"a certificate of another CA": stranger, "an app certificate": app, "another node's certificate": node} {
		source, err := certs.Open(certs.Files(files))
		if err != nil {
			return err
		}
		inner, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		posing := transport.NewListener(inner, transport.Config{Certificates: source, Identity: pretended{
			transport.Hello{ClusterID: status.ClusterID, NodeID: member.ID, InstanceID: member.InstanceID}, i.at.Bind,
		}})
		conn, err := posing.RaftStream().Dial(raft.ServerAddress(i.at.ID), attemptTimeout)
		if err == nil {
			i.gotThrough("the Raft transport accepted %s as %s", whose, member.ID)
			conn.Close()
		}
		if err := posing.Close(); err != nil {
			return err
		}
	}
	return nil
}

// pretended is the identity of somebody else.
type pretended struct {
	transport.Hello
	victim string
}

func (p pretended) Self() transport.Hello { return p.Hello }
func (pretended) Key() ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
}
func (p pretended) InstanceOf(ed25519.PublicKey) string { return p.InstanceID }
func (pretended) Proof([]byte) string                   { return "00" }
func (pretended) Refuses(transport.Hello) error         { return nil }
func (p pretended) Addresses(string) []string           { return []string{p.victim} }
func (pretended) Reached(string, string)                {}
func (pretended) Greeting(transport.Hello) []byte       { return []byte("{}") }
func (pretended) Greeted(transport.Hello, bool, []byte) {}

// as calls the victim with some credentials, and returns the answer's code.
func (i *intruder) as(ctx context.Context, call func(context.Context, *client.Client) error, options ...client.Option) (registry.Code, error) {
	c, err := client.Dial([]string{i.at.Addr}, append(options, client.WithAttemptTimeout(attemptTimeout), client.WithRetryTimeout(0), client.WithoutSessions())...)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	return registry.CodeOf(call(ctx, c)), nil
}

// triesOldCredentials writes with a token that was revoked, and with a
// certificate that has ended.
func (i *intruder) triesOldCredentials(ctx context.Context) error {
	secret, token, err := i.world.Admin.CreateToken(ctx, registry.TokenRequest{Name: "old", Role: registry.RoleApp, TTLMs: 600_000})
	if err == nil {
		err = i.world.Admin.RevokeToken(ctx, token.ID)
	}
	if err != nil {
		return nil // nobody answered, so there is nothing to try
	}
	ended, err := i.world.Cluster.Certificate(fmt.Sprintf("ended-%d", i.number), certs.RoleOperator, -time.Minute)
	if err != nil {
		return err
	}
	register := func(ctx context.Context, c *client.Client) error {
		_, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
			ID: fmt.Sprintf("intruder-%d", i.number), Disposition: registry.ExternallyOwned,
			Identity: registry.ProcessIdentity{Kind: "external"}, Input: registry.ProcessInput{Kind: registry.InputExternal},
		})
		return err
	}
	for what, options := range map[string][]client.Option{
		"a revoked token":        {client.WithTLS(client.TLSFiles{CA: ended.CA}), client.WithToken(secret)},
		"an expired certificate": {client.WithTLS(ended)},
		"no credentials":         {client.WithTLS(client.TLSFiles{CA: ended.CA})},
	} {
		code, err := i.as(ctx, register, options...)
		if err == nil && code == 0 {
			i.gotThrough("a process was registered with %s", what)
		}
	}
	return nil
}

// reachesFurther looks with the token of a session at what it has no grant of.
func (i *intruder) reachesFurther(ctx context.Context) error {
	scope := registry.SessionScope{SessionID: fmt.Sprintf("intruder-%d", i.number)}
	secret, _, err := i.world.Admin.CreateToken(ctx, registry.TokenRequest{Name: "session", Role: registry.RoleSession, Scope: &scope, TTLMs: 600_000})
	if err != nil {
		return nil
	}
	ca, err := i.world.Cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	if err != nil {
		return err
	}
	own := []client.Option{client.WithTLS(client.TLSFiles{CA: ca.CA}), client.WithToken(secret)}
	for what, call := range map[string]func(context.Context, *client.Client) error{
		"listed all processes": func(ctx context.Context, c *client.Client) error {
			_, err := c.ListProcesses(ctx, registry.ProcessListFilter{}, registry.PageRequest{})
			return err
		},
		"read a process": func(ctx context.Context, c *client.Client) error {
			_, err := c.GetProcess(registry.WithReadLevel(ctx, registry.Stale), "p")
			return err
		},
		"created an operator token": func(ctx context.Context, c *client.Client) error {
			_, _, err := c.CreateToken(ctx, registry.TokenRequest{Name: "x", Role: registry.RoleOperator, TTLMs: 1})
			return err
		},
	} {
		if code, err := i.as(ctx, call, own...); err == nil && code == 0 {
			i.gotThrough("a session token without a handle grant %s", what)
		}
	}
	return nil
}
