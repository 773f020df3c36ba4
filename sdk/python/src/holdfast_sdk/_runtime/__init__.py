"""What the SDK needs of the interpreter: its I/O thread, clock and stack frames."""
