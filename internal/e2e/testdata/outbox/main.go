// This application uses the outbox and SQL steps. Its arguments are one of:
//
//	work DRIVER SOURCE ADDRESS
//	submit DRIVER SOURCE JOB
//	signal DRIVER SOURCE JOB NOTE
package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strconv"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	_ "modernc.org/sqlite"             // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	db, err := sql.Open(os.Args[2], os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if os.Args[1] == "work" {
		err = serve(ctx, db, os.Args[4])
	} else {
		err = write(ctx, db, os.Args[1], os.Args[4], os.Args[5:])
	}
	if err != nil {
		log.Fatal(err)
	}
}

func write(ctx context.Context, db *sql.DB, verb, id string, notes []string) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if verb == "submit" {
		_, err = worksql.Submit(ctx, tx, "invoice", "for "+id, work.ID(id), work.Label("tenant", "acme"), work.Serial(id))
	} else {
		err = worksql.Signal(ctx, tx, id, "note", notes[0])
	}
	if err != nil {
		return err
	}
	return tx.Commit()
}

func serve(ctx context.Context, db *sql.DB, addr string) error {
	c, err := client.Dial([]string{addr})
	if err != nil {
		return err
	}
	defer c.Close()
	// The next version has to wait for the lease of the job "interrupted".
	w := work.NewWorker(c, work.WithLeaseTTL(5*time.Second))
	work.HandleWith(w, "invoice", func(ctx context.Context, run *work.Run, input string) ([]string, error) {
		return invoice(ctx, run, db, input)
	}, work.HandlerVersion(1))
	return w.Run(ctx)
}

// invoice returns the result of its SQL step, and the notes that it gets before "end".
func invoice(ctx context.Context, run *work.Run, db *sql.DB, input string) ([]string, error) {
	text, err := worksql.Do(ctx, run, "insert", db, func(ctx context.Context, tx *sql.Tx) (string, error) {
		fmt.Println(run.ID())
		if run.ID() == "interrupted" {
			// The recorder kills the node before it lets this step commit.
			if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
				return "", err
			}
		}
		_, err := tx.ExecContext(ctx, `INSERT INTO invoices (job_id) VALUES ($1)`, run.ID())
		return "invoice " + input, err
	})
	if err != nil {
		return nil, err
	}
	result := []string{text}
	for {
		note, err := work.OnSignal[string](work.Scope(ctx, strconv.Itoa(len(result))), run, "note").Await(ctx)
		if err != nil || note == "end" {
			return result, err
		}
		result = append(result, note)
	}
}
