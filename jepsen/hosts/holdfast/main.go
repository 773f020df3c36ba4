// Command holdfast is cmd/holdfast with the resolver of package hosts.
package main

import (
	"os"

	"github.com/holdfast-registry/holdfast/internal/app/cli"
	"github.com/holdfast-registry/holdfast/jepsen/hosts"
)

func main() {
	hosts.UseResolver(os.Getenv(hosts.DirVariable))
	cli.Main()
}
