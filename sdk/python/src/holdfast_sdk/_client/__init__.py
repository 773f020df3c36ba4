"""Submits, reads and steers jobs."""
