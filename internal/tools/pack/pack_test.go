package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

const root = "../../.."

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// entries returns the names in an archive, and checks that no timestamp is the build time.
func entries(t *testing.T, archive []byte) (names []string) {
	add := func(name string, year int) {
		if names = append(names, name); year != 2000 {
			t.Fatalf("%s is of the year %d", name, year)
		}
	}
	if bytes.HasPrefix(archive, []byte("PK")) {
		for _, f := range must(zip.NewReader(bytes.NewReader(archive), int64(len(archive)))).File {
			add(f.Name, f.Modified.UTC().Year())
		}
		return names
	}
	for r := tar.NewReader(must(gzip.NewReader(bytes.NewReader(archive)))); ; {
		header, err := r.Next()
		if err == io.EOF {
			return names
		}
		add(must(header, err).Name, header.ModTime.UTC().Year())
	}
}

func TestAManPageSaysWhatTheHelpSays(t *testing.T) {
	cmd := &cobra.Command{Use: "x ID", Short: "Do it", Long: "Reads\n.env files.\n\n  a  one\n  b  two", Example: `  x 'a' \`}
	cmd.Flags().Int("tries", 3, "how many `times`")
	cmd.Flags().Bool("secret", false, "")
	cmd.Flag("secret").Hidden = true
	page := string(manPages(&build{}, cmd)[0].content)
	for _, want := range []string{`x \- Do it`, `\&x ID [flags]`, `\&.env files.`, ".nf\n\\&  a  one", `\fB\-\-tries times\fR`, `\&how many times (default 3)`, `\&  x \(aqa\(aq \e`} {
		if !strings.Contains(page, "\n"+want+"\n") || strings.Contains(page, "secret") {
			t.Errorf("no line %q, or a hidden flag, in\n%s", want, page)
		}
	}
}
