// Package dburl opens the PostgreSQL and SQLite databases that an operator names by URL, for the
// archiver and the outbox relay. Its errors never contain a password.
package dburl

import (
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// Location is a parsed URL. It has either Postgres or Path.
type Location struct {
	// Name is a URL without passwords that identifies the database from any directory.
	Name     string
	Postgres *pgx.ConnConfig
	// SearchPath is that of the URL, or empty. Each transaction must set it, because a connection
	// pooler rejects or ignores it as a parameter of the connection.
	SearchPath string
	// Path is the absolute path of a SQLite file, which need not exist.
	Path string
}

// Parse checks a URL without connecting. application is PostgreSQL's default application_name.
func Parse(url, application string) (*Location, error) {
	switch scheme, rest, _ := strings.Cut(strings.TrimSpace(url), ":"); strings.ToLower(scheme) {
	case "postgres", "postgresql":
		return parsePostgres(rest, application)
	case "sqlite":
		return parseSQLite(rest)
	}
	return nil, errors.New("the database must be postgres://USER@HOST/DATABASE or sqlite:FILE") // the URL may hold a password
}

// parseSQLite takes what follows the scheme: a path, optionally after two slashes.
func parseSQLite(rest string) (*Location, error) {
	path := strings.TrimPrefix(rest, "//")
	typo, _ := userinput.Typo(path)
	_, missing := os.Stat(path)
	switch {
	case path == "" || strings.HasPrefix(path, ":"):
		return nil, errors.New("sqlite: needs the path of a file, as in sqlite:data.db")
	case missing != nil && typo != "":
		return nil, fmt.Errorf("the path %q: %s", path, typo)
	case missing != nil && strings.Contains(path, "?"):
		return nil, fmt.Errorf("the path %q takes no options: remove the ? and what follows", path)
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	return &Location{Name: "sqlite:" + path, Path: path}, nil
}

// BusyTimeout is the pragma for how many milliseconds a SQLite statement waits for a lock.
const BusyTimeout = "busy_timeout(10000)"

// OpenSQLite opens Path with [BusyTimeout] and the driver's options, which are a URL query.
func (l *Location) OpenSQLite(options string) (*sql.DB, error) {
	file := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(l.Path), "/"), RawQuery: "_pragma=" + BusyTimeout + "&" + options}
	return sql.Open("sqlite", file.String())
}
