"""Helpers for the tests of whole programs."""

GEVENT = "from gevent import monkey; monkey.patch_all()"
