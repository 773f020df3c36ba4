package fsm

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestTheTakeoverNamesItsProposerAndMintsTheClusterOnce(t *testing.T) {
	r := newRig(t)
	r.takeover(4)
	r.must(&Takeover{Proposer: "n2", ClusterID: "second"})
	p := r.position()
	if p.ClusterID != "c1" || p.Proposer != "n2" || p.TakeoverTerm != 4 || p.Term != 4 {
		t.Errorf("%+v", p)
	}
}

// TestAClusterGoesOnFromAFloor: what was handed out before it was founded anew is
// not handed out again.
func TestAClusterGoesOnFromAFloor(t *testing.T) {
	r := &rig{TB: t, m: NewMachine(), term: 1}
	r.must(&Takeover{Proposer: "n1", ClusterID: "c1", Floor: 100})
	want(t, "life", r.register("p", registry.FencingOptional), 101)
	r.must(&Takeover{Proposer: "n1", ClusterID: "c2", Floor: 200})
	want(t, "fencing token", r.must(claim("p", 1, "t")).Lease.FencingToken, 201)
	want(t, "revision", r.position().Revision, 102)
}

// TestAnInstanceIsRecordedOnce: an id whose data was lost must not vote again.
func TestAnInstanceIsRecordedOnce(t *testing.T) {
	r := newRig(t)
	r.must(&RecordMember{Member{"n1", "i1"}})
	r.must(&RecordMember{Member{"n1", "i1"}})
	refusal := r.refused(r.do(&RecordMember{Member{"n1", "wiped"}}), registry.CodeAlreadyExists)
	want(t, "text", refusal.Message, "node n1 is recorded with instance i1, not wiped: if it lost its data, remove it and join it under a new id")
	r.must(&Takeover{Proposer: "n2", Members: []Member{{"n1", "wiped"}, {"n2", "i2"}}})
	r.m.Read(func(v View) {
		if got := v.Members(); !slices.Equal(got, []Member{{"n1", "i1"}, {"n2", "i2"}}) {
			t.Errorf("members %v", got)
		}
	})
	r.must(&RecordMember{Member{"n1", ""}})
	refusal = r.refused(r.do(&RecordMember{Member{"n1", "i1"}}), registry.CodeAlreadyExists)
	want(t, "text", refusal.Message, "node n1 was removed, and its id cannot be reused: join it under a new one")
}

// TestALogOfAMemberIsRecordedAndOnlyGrows: what is taken for lost must have been there.
// The command rides in an entry of clients, whom it neither costs a revision nor wakes.
func TestALogOfAMemberIsRecordedAndOnlyGrows(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 2})
	r.must(&RecordMember{Member{"n1", "i1"}})
	r.must(&RecordMember{Member{"n2", "i2"}})
	r.must(&RecordMember{Member{"n3", ""}})
	r.register("p", registry.FencingOptional)
	for _, c := range []struct {
		name string
		logs []MemberLog
		want [3]uint64 // the indexes of n1, n2 and n3
	}{
		{"two members", []MemberLog{{"n1", "i1", 7, 0}, {"n2", "i2", 5, 0}}, [3]uint64{7, 5, 0}},
		{"one goes on, the other seems to go back", []MemberLog{{"n1", "i1", 9, 0}, {"n2", "i2", 4, 0}}, [3]uint64{9, 5, 0}},
		{"another instance, a node that was removed, and one that nobody knows", []MemberLog{{"n1", "i2", 99, 0}, {"n3", "", 99, 0}, {"n4", "i4", 99, 0}, {"n5", "", 99, 0}}, [3]uint64{9, 5, 0}},
		{"one twice", []MemberLog{{"n2", "i2", 12, 0}, {"n2", "i2", 11, 0}}, [3]uint64{9, 12, 0}},
		{"nobody", nil, [3]uint64{9, 12, 0}},
	} {
		before := r.position().Revision
		result := r.entry(1, 1, Command{Body: note("p", `1`, "")}, Command{Body: &RecordLogs{Logs: c.logs}}, Command{Body: note("p", `2`, "")})
		want(t, c.name+": revision", result.Revision, before+2)
		want(t, c.name+": changes", len(result.Changes), 2)
		want(t, c.name+": answers", string(r.done(result.Results[0]).Event.Payload)+string(r.done(result.Results[2]).Event.Payload), "12")
		r.done(result.Results[1])
		r.m.Read(func(v View) {
			if got := v.MemberLogs(); !slices.Equal(got, []MemberLog{{"n1", "i1", c.want[0], 0}, {"n2", "i2", c.want[1], 0}, {"n3", "", c.want[2], 0}}) {
				t.Errorf("%s: %v", c.name, got)
			}
		})
	}
	r.must(&RecordMember{Member{"n1", ""}})
	r.m.Read(func(v View) { want(t, "the log of a removed node", v.MemberLogs()[0], MemberLog{NodeID: "n1"}) })
}
