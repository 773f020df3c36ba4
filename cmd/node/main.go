// Command node is cmd/holdfast under the name that "go run ./cmd/node dev" knows.
package main

import "github.com/holdfast-registry/holdfast/internal/app/cli"

func main() { cli.Main() }
