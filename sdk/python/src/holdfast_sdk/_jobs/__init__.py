"""The options and records of jobs, and their checks. Nothing here does I/O."""
