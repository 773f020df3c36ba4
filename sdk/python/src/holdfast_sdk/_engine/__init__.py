"""Runs and replays plain jobs. It is frozen: see docs/internals/plain-job-engine.md."""
