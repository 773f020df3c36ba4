package outboxcmd

import (
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-registry/holdfast/internal/app/dburl"
)

const (
	// connections is how many the relay uses at once.
	connections = 3
	// sqliteLifetime bounds how long a connection keeps using a file that has been replaced.
	sqliteLifetime = 10 * time.Second
)

// driverInScheme matches SQLAlchemy's schemes, such as postgresql+psycopg.
var driverInScheme = regexp.MustCompile(`^(\w+)\+\w+:`)

// driverParameters are parameters of applications' drivers, which PostgreSQL would reject as
// settings, with what to do instead.
var driverParameters = []struct{ name, advice string }{
	{"ssl", "use sslmode"},
	{"schema", "use search_path"},
	{"currentSchema", "use search_path"},
	{"pgbouncer", "remove it"},
}

// open returns the application's database, without connecting to it.
func open(url string) (*sql.DB, *dburl.Location, error) {
	url = driverInScheme.ReplaceAllString(strings.TrimSpace(url), "$1:")
	location, err := dburl.Parse(url, "holdfast outbox")
	if err != nil {
		return nil, nil, err
	}
	var db *sql.DB
	if location.Postgres != nil {
		db, err = openPostgres(location)
	} else {
		db, err = openSQLite(location, url)
	}
	if err != nil {
		return nil, nil, err
	}
	db.SetMaxIdleConns(connections)
	return db, location, nil
}

func openPostgres(location *dburl.Location) (*sql.DB, error) {
	for _, parameter := range driverParameters {
		if _, ok := location.Postgres.RuntimeParams[parameter.name]; ok {
			return nil, fmt.Errorf("the parameter %s is not one of PostgreSQL's: %s", parameter.name, parameter.advice)
		}
	}
	return stdlib.OpenDB(*location.Postgres), nil
}

// openSQLite neither creates the file nor changes its journal mode, which are the application's.
func openSQLite(location *dburl.Location, url string) (*sql.DB, error) {
	file, err := os.Stat(location.Path)
	// SQLAlchemy reads sqlite:///app.db as a relative path, and other tools as an absolute one.
	_, rest, _ := strings.Cut(url, ":")
	if relative, ok := strings.CutPrefix(rest, "///"); ok {
		if other, _ := os.Stat(relative); other != nil && !os.SameFile(file, other) {
			return nil, fmt.Errorf("three slashes are ambiguous: write sqlite:%s for the file in this directory, or sqlite:%s", relative, location.Path)
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s: %w; name the database that the application has created", location.Path, fs.ErrNotExist)
	case err != nil:
		return nil, err
	case file.IsDir():
		return nil, fmt.Errorf("%s is a directory: name the application's database file", location.Path)
	}
	db, err := location.OpenSQLite("mode=rw&_txlock=immediate&_pragma=synchronous(FULL)")
	if err != nil {
		return nil, err
	}
	db.SetConnMaxLifetime(sqliteLifetime)
	return db, nil
}
