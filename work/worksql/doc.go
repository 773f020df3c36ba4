// Package worksql connects jobs to an application's PostgreSQL or SQLite database, in both directions.
//
// [Submit] and [Signal] write a row in the caller's transaction, a transactional outbox: the job or signal
// takes effect exactly once if the transaction commits, and otherwise never. A relay delivers the rows. Run
// `holdfast outbox run`, or [Relay] in the application.
//
// [Do] runs a step in a transaction that also stores its result, so that its writes happen exactly once.
//
// The functions whose names end in Pgx are for pgx without [database/sql]. Everything needs the tables that the
// relay or [CreateTables] creates.
package worksql
