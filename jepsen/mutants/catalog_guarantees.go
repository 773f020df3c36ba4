package mutants

// guaranteeRules returns mutants for the parts of docs/guarantees.md that no run's mutant singles out.
func guaranteeRules() []Mutant {
	return []Mutant{
		rule("generation_ignored", "a command applies to another generation than it was decided for",
			"fsm/process.go", "if c.Life == nil {", "if true {",
			"TestACommandDecidedAgainstAnotherLifeChangesNothing"),
		rule("snapshot_differs", "a state that is restored from a snapshot has another lease time",
			"fsm/snapshot.go", "f.write(framePosition, &s.Position)", "position := s.Position; position.LeaseTimeMs++; f.write(framePosition, &position)",
			"TestARestoredMachineAnswersAsTheOther"),
		rule("watch_crosses", "a watch proceeds into the next generation of its process",
			"fsm/process_event_query.go", "p = v.state.inLife(watch.ProcessID, watch.After.Life)", "p = present",
			"TestAWatchNeverGoesOnInAnotherLife"),
		rule("payload_ignored", "an answer approves another payload than its question showed",
			"work/call_prompts.go", "if payload == nil || start == nil", "if true || start == nil",
			"TestQuestionWith_AnAnswerDoesNotApplyToAnotherPayload"),
	}
}
