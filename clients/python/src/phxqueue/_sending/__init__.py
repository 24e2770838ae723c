"""Collects sends into numbered requests, at a rate that the cluster can store. Start with `sender`."""
