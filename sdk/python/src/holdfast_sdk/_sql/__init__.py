"""The outbox and SQL steps, whatever the database library."""

from .backend import MisuseError as MisuseError  # pickles of 0.4.0 name this module
