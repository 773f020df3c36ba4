"""Calls the nodes over HTTP, with failover and credentials."""
