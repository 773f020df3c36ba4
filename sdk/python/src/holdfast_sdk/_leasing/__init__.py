"""Acquires and renews leases, and shares requests between attempts, on the I/O thread."""
