package check

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkLeaders looks for terms with two leaders: by the logs of the nodes, and by the
// answers of the state, each of which names term and leader.
func checkLeaders(v *view) (violations []Violation, checked, _ string) {
	type witness struct {
		leader, text string
		atNs         int64
		op           *history.Op
		// contradicted terms have been reported.
		contradicted bool
	}
	terms := make(map[uint64]witness)
	add := func(term uint64, w witness) {
		first, known := terms[term]
		switch {
		case !known:
			terms[term] = w
		case first.leader != w.leader && !first.contradicted:
			first.contradicted = true
			terms[term] = first
			violation := violated(OneLeader, "term %d: %s; %s", term, first.text, w.text)
			violation.AtNs = max(first.atNs, w.atNs)
			for _, o := range []*history.Op{first.op, w.op} {
				if o != nil {
					violation = violation.about(o)
				}
			}
			violations = append(violations, violation)
		}
	}
	for _, l := range v.Leaders {
		add(l.Term, witness{leader: l.Node, text: "the log of " + l.Node + " shows it serving as leader", atNs: l.AtNs})
	}
	for _, o := range v.judged {
		if leader := o.Info.LeaderID; leader != "" {
			add(o.Info.Term, witness{leader: leader, text: describe(o) + " names " + leader, op: o})
		}
	}
	return violations, fmt.Sprintf("%d terms, from the nodes' logs and %d responses", len(terms), len(v.judged)), ""
}
