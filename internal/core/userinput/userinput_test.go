package userinput

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func TestMalformedTextIsRejectedByLine(t *testing.T) {
	for _, raw := range []string{"\xff\xfe\n\x00a", "\xff\xfe\n\x00\x00\xd8", "\xfe\xff\x00\n\xd8\x00\x00a"} {
		if text, err := Decode([]byte(raw)); err == nil || !strings.HasPrefix(err.Error(), "line 2:") {
			t.Errorf("%q: %q, %v", raw, text, err)
		}
	}
	if err := CheckUTF8([]byte("ä\n\xe4\n")); err == nil || !strings.HasPrefix(err.Error(), "line 2:") {
		t.Errorf("Latin-1: %v", err)
	}
}

func TestSizesInErrorsAreTrue(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, make([]byte, 100), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadFile(path, 100); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, err := ReadFile(path, 10); err == nil || err.Error() != path+" is 100 bytes, over the limit of 10" {
		t.Errorf("a file: %v", err)
	}
	if _, err := Read(strings.NewReader("12345"), "stdin", 2); err == nil || err.Error() != "stdin is larger than the limit of 2 bytes" {
		t.Errorf("a stream: %v", err)
	}
}

func TestTypo(t *testing.T) {
	for value, want := range map[string]string{
		"/var/lib/holdfast": "", "my data/n1": "", "/mnt/c$/n1": "", "PROGRA~1": "", "ann's/n1": "", "100%/n1": "", "[fe80::1%eth0]:7400": "", "": "",

		"${STATE}/n1":  "${STATE} is not",
		"/data/n$ID":   "$ID is not",
		"/data/$(POD)": "$(POD) is not",
		"{{ dir }}/n1": "{{ dir }} is not",
		`%APPDATA%\n1`: "%APPDATA% is not",
		"/data/%i":     "%i is not",
		"~/n1":         "~ is not",
		`"/data"`:      "quotation marks",
		"“/data”":      "quotation marks",
		"/data\r":      "Windows line endings",
		"/data ":       "whitespace",
		"\u00a0/data":  "whitespace",
		"/data\u200b":  "invisible",
	} {
		if got, _ := Typo(value); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: %q, want %q", value, got, want)
		}
	}
}

func FuzzUserInput(f *testing.F) {
	for _, seed := range []string{"", "id: n1\r\n", "ä😀", "\ufffd", "\xff\xfe\x00\xd8", "${A}/$B/~"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if reason, end := Typo(text); end > len(text) || (reason == "") != (end == 0) {
			t.Errorf("Typo returned %q, %d", reason, end)
		}
		_, _ = Decode([]byte(text))
		if !utf8.ValidString(text) {
			return
		}
		var little, big []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
			little, big = binary.LittleEndian.AppendUint16(little, unit), binary.BigEndian.AppendUint16(big, unit)
		}
		files := [][]byte{[]byte("\ufeff" + text)}
		if !strings.Contains(text, "\ufffd") { // in UTF-16, this character counts as damage
			files = append(files, little, big)
		}
		for _, raw := range files {
			if got, err := Decode(raw); err != nil || string(got) != text {
				t.Errorf("%q decodes to %q, %v", raw, got, err)
			}
		}
	})
}
