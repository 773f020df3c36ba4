package guides_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func complete(_ context.Context, prompt string, tokens io.Writer) (string, error) {
	_, err := fmt.Fprint(tokens, "An answer to ", prompt)
	return "done", err
}

func Example_streams() {
	ctx, c, render := context.Background(), memory.New(), func(text string) { fmt.Println(text) }
	w := work.NewWorker(c)
	work.HandleWith(w, "chat", func(ctx context.Context, run *work.Run, prompt string) (string, error) {
		return work.Do(ctx, run, "reply", func(ctx context.Context) (string, error) {
			return complete(ctx, prompt, work.Stream(ctx, run, "answer")) // an io.Writer
		})
	}, work.HandlerVersion(1))
	go w.Run(ctx)
	job, _ := work.Submit(ctx, c, "chat", "a question")

	var text work.Transcript
	for chunk, err := range work.Follow(ctx, c, job.ID, "answer", "") {
		if err != nil {
			log.Fatal(err)
		}
		text.Add(chunk)
		render(text.String())
	}

	token, err := work.StreamToken(ctx, c, job.ID, "answer", 5*time.Minute)
	fmt.Println(token.Token != "", err)
	// Output:
	// An answer to a question
	// true <nil>
}
