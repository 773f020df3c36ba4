package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const ann, bob = "oidc/corp/ann", "oidc/corp/bob"

func newPeopleRig(t *testing.T) *rig {
	r := newRig(t)
	r.raise(6)
	return r
}

// signIn is for an ID token that never expires.
func signIn(idToken, person string, issuedAtMs uint64) *SignIn {
	return NewSignIn(idToken, registry.Token{Name: person, Role: registry.RoleApp, EndsAtMs: never}, []string{"group/corp/finance"}, issuedAtMs)
}

func (r *rig) tokenOf(secret string) (token *registry.Token) {
	r.m.Read(func(v View) { token = v.TokenOf(secret, r.stamp) })
	return token
}

func (r *rig) revocations() (list []registry.Revocation) {
	r.m.Read(func(v View) { list = v.Revocations() })
	return list
}

func TestSignIn_EndsWithTheIDTokenOrAfter15Minutes(t *testing.T) {
	r := newPeopleRig(t)
	empty := r.memoryUsed()
	short := signIn("short", ann, r.stamp)
	short.Token.EndsAtMs = r.stamp + 1000
	r.must(short)
	want(t, "the end of a short token", r.tokenOf("short").EndsAtMs, r.stamp+1000)
	long := signIn("long", ann, r.stamp)
	r.must(long)
	want(t, "the end of a long token", r.tokenOf("long").EndsAtMs, r.stamp+rules.PersonTokenMs)

	r.pass(rules.PersonTokenMs - 1)
	r.refused(r.do(short), registry.CodeUnauthenticated)
	r.must(long)
	r.tick(rules.PersonTokenMs - 1)
	r.done(r.by("long", &Tick{}))
	r.tick(1)
	r.refused(r.by("long", &Tick{}), registry.CodeUnauthenticated)
	want(t, "the memory without tokens", r.memoryUsed(), empty)

	r.pass(rules.MaxIDTokenAgeMs)
	r.refused(r.do(long), registry.CodeUnauthenticated)
}

func TestSignIn_Caps(t *testing.T) {
	r := newPeopleRig(t)
	for i := range maxTokensOfPerson + 1 {
		r.pass(1)
		r.must(signIn(fmt.Sprint("ann-", i), ann, r.stamp))
	}
	if r.tokenOf("ann-0") != nil || r.tokenOf("ann-1") == nil {
		t.Error("the person's oldest token was not the one to go")
	}
	for i := maxTokensOfPerson; i < maxTokensOfPeople; i++ {
		r.m.state.tokens.put(&signIn(fmt.Sprint(i), fmt.Sprint("oidc/corp/", i), r.stamp).Token)
	}
	r.refused(r.do(signIn("bob", bob, r.stamp)), registry.CodeOverloaded)
	r.must(signIn("ann-1", ann, r.stamp))
	r.must(signIn("ann-new", ann, r.stamp))
	r.token("a worker's", registry.Token{Role: registry.RoleApp})
	r.must(&RevokePerson{Person: ann})
	r.must(signIn("bob", bob, r.stamp))
}

func TestRevokePerson(t *testing.T) {
	r := newPeopleRig(t)
	first, ahead := signIn("first", ann, r.stamp), signIn("ahead", ann, r.stamp+5000)
	for _, c := range []*SignIn{first, ahead, signIn("bob", bob, r.stamp)} {
		r.must(c)
	}
	r.token("namesake", registry.Token{Name: ann, Role: registry.RoleApp})

	r.must(&RevokeToken{ID: first.Token.ID})
	r = r.replica()
	r.refused(r.by("ahead", &Tick{}), registry.CodeUnauthenticated)
	r.refused(r.do(first), registry.CodeUnauthenticated)
	r.refused(r.do(ahead), registry.CodeUnauthenticated)
	r.done(r.by("bob", &Tick{}))
	r.done(r.by("namesake", &Tick{}))
	r.pass(6000)
	r.must(signIn("later", ann, r.stamp))

	r.must(&RevokePerson{Person: ann, Block: true})
	r.must(&RevokePerson{Person: ann})
	r.pass(1000)
	whileBlocked := signIn("while blocked", ann, r.stamp)
	r.refused(r.by("later", &Tick{}), registry.CodeUnauthenticated)
	r.refused(r.do(whileBlocked), registry.CodePermissionDenied)

	r.must(&UnblockPerson{Person: ann})
	r.must(&UnblockPerson{Person: bob})
	r.refused(r.do(whileBlocked), registry.CodeUnauthenticated)
	r.must(signIn("afterward", ann, r.stamp+1))
	want(t, "the rows", fmt.Sprint(r.revocations()), fmt.Sprint([]registry.Revocation{{Person: ann, AtMs: r.stamp}}))
}

func TestRevokePerson_DropsOnlyRowsThatRejectNothing(t *testing.T) {
	r := newPeopleRig(t)
	r.must(&RevokePerson{Person: ann})
	r.must(&RevokePerson{Person: bob, Block: true})
	r.pass(rules.MaxIDTokenAgeMs - 1)
	r.must(&RevokePerson{Person: "oidc/corp/eve"})
	want(t, "the rows just before", len(r.revocations()), 3)
	r.pass(1)
	r.must(&RevokePerson{Person: "oidc/corp/eve"})
	want(t, "the first row", r.revocations()[0].Person, bob)

	for i := len(r.revocations()); i < maxRevocations; i++ {
		name := fmt.Sprint("oidc/corp/", i)
		r.m.state.revocations.Set(name, registry.Revocation{Person: name, Blocked: true})
	}
	r.refused(r.do(&RevokePerson{Person: ann}), registry.CodeOverloaded)
	r.must(&RevokePerson{Person: "oidc/corp/eve", Block: true})
}

func TestRecovery_KeepsRevocationsAndRejectsEarlierIDTokens(t *testing.T) {
	for _, fromBackup := range []bool{true, false} {
		r := newPeopleRig(t)
		r.must(signIn("stored", ann, r.stamp))
		r.must(&RevokePerson{Person: bob, Block: true})
		r.pass(60_000)
		afterBackup := signIn("after the backup", ann, r.stamp)
		r.pass(60_000)
		r.m.Begin(Beginning{ClusterID: "new", Member: Member{NodeID: "n1"}, First: 1000, ClockMs: r.stamp, FromBackup: fromBackup})
		r.takeover(2)
		r.pass(1000)
		fresh := signIn("fresh", ann, r.stamp)
		r.takeover(3)
		r = r.replica()

		r.refused(r.by("stored", &Tick{}), registry.CodeUnauthenticated)
		r.refused(r.do(afterBackup), registry.CodeUnauthenticated)
		r.refused(r.do(signIn("bob", bob, r.stamp)), registry.CodePermissionDenied)
		r.must(fresh)
	}
}
