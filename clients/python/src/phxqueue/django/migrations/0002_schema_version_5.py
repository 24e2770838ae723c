"""Version 5 of the schema, which adds `abort` and `signal`."""

from django.db import migrations


class Migration(migrations.Migration):
    """Records that `migrate` has run with this version."""

    dependencies = (("phxqueue", "0001_schema_version_4"),)
