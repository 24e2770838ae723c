"""Requests to the HTTP API: connections, retries and failover. Start with `transport`."""
