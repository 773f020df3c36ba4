// Command apilist lists the public API, one feature per line, and adds new lines to api/next. Its
// test checks the current API against the lists of all released versions. See
// docs/reference/compatibility.md.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// next holds the lines that no released version has. It may be empty or absent. The other
// directory in api has the lists of the newest release, and is named after its commit.
const next = "next"

// list is one text file under api.
type list struct {
	name string
	make func() ([]string, error)
}

// lists are generated from the module root. They use only code that released versions also have,
// because a test generates the lists of those versions too.
var lists = []list{
	{"go.txt", func() ([]string, error) {
		return exportedNames(present("./client/...", "./embedded/...", "./registry/...", "./work/...")...)
	}},
	{"go-inside.txt", func() ([]string, error) {
		// buf checks transport/pb.
		return exportedNames(present("./cluster", "./cluster/wal", "./decide", "./fsm", "./transport",
			"./transport/httpapi", "./transport/pipeline", "./transport/wire/...")...)
	}},
	{"commands.txt", commandLines},
	{"settings.txt", settingLines},
	{"http.txt", httpLines},
	{"json.txt", jsonLines},
	{"errors.txt", errorLines},
	{"metrics.txt", metricLines},
}

var sdk = flag.Bool("sdk", false, "list the SDKs instead of the rest, which needs Python, Node.js and \"npm ci\" in sdk/typescript")

// selected returns the lists that the flags ask for.
func selected() []list {
	if *sdk {
		return sdkLists
	}
	return lists
}

// invocation returns the command that adds the new lines of the selected lists.
func invocation() string {
	if *sdk {
		return "go run ./internal/tools/apilist -sdk"
	}
	return "go run ./internal/tools/apilist"
}

func main() {
	whole := flag.String("whole", "", "write the complete lists to this `directory` instead of adding new lines to api/next")
	flag.Parse()
	write := addNew
	if *whole != "" {
		write = func() error { return writeWhole(*whole) }
	}
	if err := write(); err != nil {
		fmt.Fprintln(os.Stderr, "apilist:", err)
		os.Exit(1)
	}
}

// addNew adds the new lines to api/next and prints them. It never removes a line.
func addNew() error {
	for _, l := range selected() {
		known, err := readLists("api", l.name)
		if err != nil {
			return err
		}
		today, err := l.today()
		if err != nil {
			return err
		}
		added := known.added(today)
		if len(added) == 0 {
			continue
		}
		fmt.Printf("api/next/%s:\n\t%s\n", l.name, strings.Join(added, "\n\t"))
		for line, version := range known {
			if version == next {
				added = append(added, line)
			}
		}
		if err := writeLines(filepath.Join("api", next, l.name), added); err != nil {
			return err
		}
	}
	return nil
}

// writeWhole writes the complete current lists and the protobuf descriptors.
func writeWhole(folder string) error {
	for _, l := range selected() {
		today, err := l.today()
		if err == nil {
			err = writeLines(filepath.Join(folder, l.name), today)
		}
		if err != nil {
			return err
		}
	}
	if *sdk {
		return nil
	}
	return writeProtos(filepath.Join(folder, "protos.binpb"))
}

func writeLines(file string, lines []string) error {
	slices.Sort(lines)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// today returns the current lines, sorted and deduplicated.
func (l *list) today() ([]string, error) {
	lines, err := l.make()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", l.name, err)
	}
	if len(lines) == 0 {
		return nil, fmt.Errorf("%s: the list is empty", l.name)
	}
	slices.Sort(lines)
	return slices.Compact(lines), nil
}
