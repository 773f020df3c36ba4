package guides_test

import (
	"context"
	"log"
	"testing"

	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/embedded/embeddedtest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestEmbedding_Start(t *testing.T) {
	t.Chdir(t.TempDir())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	// region start
	n, err := embedded.Start(ctx, embedded.Config{DataDir: "data"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	w := work.NewWorker(n.Client())
	// endregion
	work.Handle(w, "greet", func(_ context.Context, _ *work.Run, name string) (string, error) {
		return "Hello, " + name, nil
	})
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()

	check(t, n.Ready(ctx))
	job := must(work.Submit(ctx, n.Client(), "greet", "Ann"))
	if greeting := must(work.Await[string](ctx, n.Client(), job.ID)); greeting != "Hello, Ann" {
		t.Errorf("got %q", greeting)
	}
	stop()
	check(t, <-stopped)
}

func TestEmbedding_Failover(t *testing.T) {
	// region failover
	cluster := embeddedtest.Start(t)
	restart := cluster.StopLeader()
	if _, err := work.Submit(t.Context(), cluster.Client(), "email", "ann@example.com"); err != nil {
		t.Fatal(err)
	}
	restart()
	// endregion
}
