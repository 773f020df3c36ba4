"""Converts values to JSON and back, and checks that a replay gets the same value."""
