//go:build slow

package outboxcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOpen_URLs(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	file := filepath.Join(dir, "app.db")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	// The result is the database's name and search path, or the error.
	for url, want := range map[string]string{
		"sqlite:app.db":                      "sqlite:" + file,
		"sqlite://" + file:                   "sqlite:" + file,
		"sqlite+aiosqlite:///" + file:        "sqlite:" + file,
		"sqlite:///app.db":                   "write sqlite:app.db",
		"sqlite:other.db":                    "does not exist",
		"sqlite:.":                           "is a directory",
		"sqlite:///:memory:":                 "does not exist",
		"mysql+pymysql://u:secret@127.0.0.1": "must be postgres://",

		"postgresql+psycopg://u:secret@127.0.0.1/d?search_path=shop": "postgres://u@127.0.0.1/d?search_path=shop shop",
		"postgresql+asyncpg://u:secret@127.0.0.1/d?ssl=require":      "use sslmode",
		"postgresql://u:secret@127.0.0.1/d?schema=shop":              "use search_path",
	} {
		var got string
		db, location, err := open(url)
		if err != nil {
			got = err.Error()
		} else {
			got = location.Name + " " + location.SearchPath
			_ = db.Close()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

func TestOpen_LeavesTheFileToTheApplication(t *testing.T) {
	file := filepath.Join(t.TempDir(), "app.db")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	db, _, err := open("sqlite:" + file)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.SetMaxIdleConns(0)
	for pragma, want := range map[string]string{"journal_mode": "delete", "synchronous": "2", "busy_timeout": "10000"} {
		var got string
		if err := db.QueryRow("PRAGMA " + pragma).Scan(&got); err != nil || got != want {
			t.Errorf("%s is %q, %v; want %q", pragma, got, err, want)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if db.Ping() == nil {
		t.Error("a deleted file was created again")
	}
}
