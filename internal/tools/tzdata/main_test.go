//go:build slow

package main

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

func TestUpdateRetainsSupersededRules(t *testing.T) {
	slowtest.Mark(t)
	archive, err := os.ReadFile("../../../" + archivePath)
	if err != nil {
		t.Fatal(err)
	}
	embedded := cron.Embedded()
	newer := &cron.Zones{Version: "2099a", Files: maps.Clone(embedded.Files)}
	newer.Files["Europe/Berlin"] = embedded.Files["Asia/Tokyo"]
	var report strings.Builder
	updated, err := update(archive, newer, &report)
	if err != nil || !strings.HasPrefix(report.String(), "new rules for Europe/Berlin\nversion 2099a") {
		t.Fatalf("%s (%v)", &report, err)
	}
	files, err := cron.OpenArchive(updated)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][]byte{
		"Europe/Berlin": embedded.Files["Asia/Tokyo"],
		"superseded/" + embedded.Version + "/Europe/Berlin":         embedded.Files["Europe/Berlin"],
		"superseded/" + cron.OriginalVersion + "/America/Vancouver": []byte("TZif"),
	} {
		if got, err := fs.ReadFile(files, name); !bytes.HasPrefix(got, want) {
			t.Errorf("%s has the wrong content (%v)", name, err)
		}
	}
	if _, err := update(updated, embedded, io.Discard); err == nil {
		t.Error("an older version is accepted")
	}
	delete(newer.Files, "Cuba")
	if _, err := update(archive, newer, io.Discard); err == nil {
		t.Error("a version that lacks a zone is accepted")
	}
}
