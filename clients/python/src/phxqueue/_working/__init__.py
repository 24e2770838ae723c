"""Receives messages, keeps their leases, runs their handlers and settles them. Start with `worker`."""
