package guides_test

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

type Entity struct{ ID, Text string }

func Example_unique() {
	ctx, c, doc := context.Background(), memory.New(), Entity{ID: "1"}
	for range 2 {
		reindex, err := work.Submit(ctx, c, "reindex", doc, work.Unique("doc/"+doc.ID))
		fmt.Println(reindex.Duplicate, err)
		doc := Entity{ID: "2"}
		reindex, err = work.Submit(ctx, c, "reindex", doc, work.UniqueUntilStarted("doc/"+doc.ID), work.Serial("doc/"+doc.ID))
		fmt.Println(reindex.Duplicate, err)
	}
	// Output:
	// false <nil>
	// false <nil>
	// true <nil>
	// true <nil>
}

func Example_debounce() {
	ctx, c := context.Background(), memory.New()
	for _, user := range []Entity{{"ann", "first"}, {"ann", "latest"}} {
		digest, err := work.Submit(ctx, c, "digest", user, work.Debounce("user/"+user.ID, time.Minute), work.DebounceMaxWait(5*time.Minute))
		fmt.Println(digest.Duplicate, string(digest.Input), err)
	}
	// Output:
	// false {"ID":"ann","Text":"first"} <nil>
	// true {"ID":"ann","Text":"latest"} <nil>
}

func Example_serial() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c, chat := memory.New(), Entity{ID: "7"}
	var last work.Job
	for _, message := range []string{"hello", "how are you?", "bye"} {
		turn, err := work.Submit(ctx, c, "turn", message, work.Serial("chat/"+chat.ID))
		last = turn
		if err != nil {
			fmt.Println(err)
		}
	}
	w := work.NewWorker(c)
	work.Handle(w, "turn", func(_ context.Context, _ *work.Run, message string) (int, error) { return fmt.Println(message) })
	go w.Run(ctx)
	if _, err := work.Await[int](ctx, c, last.ID); err != nil {
		fmt.Println(err)
	}
	// Output:
	// hello
	// how are you?
	// bye
}
