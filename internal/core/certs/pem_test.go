package certs

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestBundlesKeepEveryCertificate(t *testing.T) {
	a, b := string(newAuthority(t).Pair().Cert), string(newAuthority(t).Pair().Cert)
	wide := "\xff\xfe" + strings.Join(strings.Split(a+b, ""), "\x00") + "\x00"
	for name, content := range map[string]string{
		"byte order marks":  "\ufeff" + a + "\ufeff" + b,
		"CRLF":              strings.ReplaceAll(a+b, "\n", "\r\n"),
		"Latin-1 comments":  "# M\xfcller\n" + a + b,
		"a commented block": "# -----BEGIN CERTIFICATE-----\n" + a + b,
		"UTF-16":            wide,
	} {
		path := filepath.Join(t.TempDir(), "ca.pem")
		write(t, path, []byte(content))
		if found, err := ReadCertificates(path); len(found) != 2 {
			t.Errorf("%s: %d certificates, %v", name, len(found), err)
		}
	}
}

func TestADamagedBundleIsRejected(t *testing.T) {
	good := string(newAuthority(t).Pair().Cert)
	for name, content := range map[string]string{
		"appended UTF-16":       good + "\xff\xfe" + strings.Join(strings.Split(good, ""), "\x00") + "\x00",
		"an indented block":     good + " " + good,
		"no line break":         strings.TrimSpace(good) + good,
		"bare carriage returns": strings.ReplaceAll(good+good, "\n", "\r"),
	} {
		if _, err := parseCertificates("ca.pem", []byte(content)); err == nil || !strings.HasPrefix(err.Error(), "ca.pem: line ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnUnusableKeyIsNotCalledAMismatch(t *testing.T) {
	files := newFolder(t).files(Subject{"n1", RoleNode})
	pair := newAuthority(t).Pair()
	for content, want := range map[string]string{
		string(pair.Cert): "holds no private key",
		strings.ReplaceAll(string(pair.Key), "PRIVATE", "ENCRYPTED PRIVATE"): "passphrase",
		strings.ReplaceAll(string(pair.Key), "\n", `\n`):                     "line 1: the PEM block",
		"\n  " + string(pair.Key):                                            "line 2: the PEM block",
	} {
		write(t, files.Key, []byte(content))
		if _, err := Open(files); err == nil || !strings.HasPrefix(err.Error(), files.Key) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
