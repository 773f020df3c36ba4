// Package archive copies a cluster's finished jobs to PostgreSQL or SQLite, exactly once each, for
// `holdfast archive`. ADR 0041 has the design, and docs/operations/archive.md the tables.
package archive
