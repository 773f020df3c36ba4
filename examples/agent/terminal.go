package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// runInTerminal submits a task, prints the answer as it streams, approves it, and checks the bill.
func runInTerminal(ctx context.Context, c *client.Client, m model) error {
	job, err := work.Submit(ctx, c, "research", task{"Should our city switch to electric buses?", 30})
	if err != nil {
		return err
	}
	say("caller", "submitted %s", job.ID)
	approved := make(chan error, 1)
	go func() { approved <- approve(ctx, c, job.ID) }()

	printed := false
	for chunk, err := range work.Follow(ctx, c, job.ID, "answer", "") {
		if err != nil {
			return err
		}
		if printed && (chunk.Reset || chunk.Gap) { // a terminal cannot take text back
			fmt.Println("\n[the text above is obsolete]")
		}
		fmt.Print(chunk.Text)
		printed = chunk.Text != ""
	}
	if err := <-approved; err != nil {
		return err
	}

	outcome, err := work.Await[string](ctx, c, job.ID)
	if err != nil {
		return err
	}
	charges, err := m.bill(job.ID)
	if err != nil {
		return err
	}
	if outcome != "published" || len(charges) != 2 {
		return fmt.Errorf("the answer was %s after %d paid calls, expected published after 2", outcome, len(charges))
	}
	say("caller", "the answer was approved and published, and the mock model billed 2 calls")
	return nil
}

// approve plays the person: it answers once the job has asked.
func approve(ctx context.Context, c *client.Client, id string) error {
	for job, err := range work.Watch(ctx, c, id) {
		if err != nil {
			return err
		}
		var asked approval
		if json.Unmarshal(job.Progress, &asked) == nil {
			return work.Answer(ctx, c, id, asked.Number, true)
		}
	}
	return nil // the job finished without asking, and Await says why
}
