package client

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestTokensAsPeopleSaveThem(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	for _, content := range []string{"s3\r\n", "\ufeffs3", "\xff\xfes\x003\x00\r\x00\n\x00"} {
		writeFile(t, path, content)
		if source := (&tokenSource{path: path}); source.read() != nil || source.token != "s3" {
			t.Errorf("%q is read as %q", content, source.token)
		}
	}
	if source := (&tokenSource{token: "s3\n"}); source.read() != nil || source.token != "s3" {
		t.Errorf("a token with a line break is read as %q", source.token)
	}
	for content, want := range map[string]string{
		"\n":                        "is empty",
		`"SECRET"`:                  "quotation marks",
		"token  SECRET\nid  1\n":    "has 2 lines",
		"Bearer SECRET":             "a space",
		"${SECRET}":                 "not expanded",
		strings.Repeat("x", 50_000): "is 50000 bytes",
	} {
		writeFile(t, path, content)
		err := (&tokenSource{path: path}).read()
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestHostNamesAreCaseInsensitive(t *testing.T) {
	// Nothing connects until the first call.
	c, err := Dial([]string{"LocalHost:1", "localhost:1"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if len(c.targets.given) != 1 {
		t.Errorf("%d endpoints for one address", len(c.targets.given))
	}
}
