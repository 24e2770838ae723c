"""Version 4 of the schema, which adds `claim`."""

from django.db import migrations


class Migration(migrations.Migration):
    """Records that `migrate` has run with this version."""
