"""The outbox and SQL steps, whatever the database library."""
