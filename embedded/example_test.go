package embedded_test

import (
	"context"
	"log"
	"os"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/work"
)

func Example() {
	ctx := context.Background()
	n, err := embedded.Start(ctx, embedded.Config{DataDir: "data"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	w := work.NewWorker(n.Client())
	work.Handle(w, "greet", func(_ context.Context, _ *work.Run, name string) (string, error) { return "Hello, " + name, nil })
	if err := w.Run(ctx); err != nil {
		log.Print(err)
	}
}

func Example_cluster() {
	ctx, id := context.Background(), os.Getenv("NODE_ID")
	n, err := embedded.Start(ctx, embedded.Config{
		ID: id, DataDir: "/var/lib/shop", Peers: "n1=10.0.0.1:7400,n2=10.0.0.2:7400,n3=10.0.0.3:7400",
		TLS:           client.TLSFiles{CA: "ca.pem", Cert: id + ".pem", Key: id + "-key.pem"},
		ClientOptions: []client.Option{client.WithTLS(client.TLSFiles{CA: "ca.pem", Cert: "shop.pem", Key: "shop-key.pem"})},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	<-n.Done()
	log.Print(n.Err())
}
