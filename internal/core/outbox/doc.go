// Package outbox has the tables that Holdfast keeps in an application's database, and the relay that
// delivers their rows to a cluster. See docs/reference/outbox.md and ADR 0045.
package outbox
