// Command holdfast is the program of Holdfast: see "holdfast --help".
package main

import "github.com/holdfast-registry/holdfast/internal/app/cli"

func main() { cli.Main() }
