"""A module for the pool that patches the standard library, as gevent asks, before it imports anything else."""

from gevent import monkey

monkey.patch_all()

import ssl  # noqa: E402


def fetch(message):
    return ssl.create_default_context().check_hostname
