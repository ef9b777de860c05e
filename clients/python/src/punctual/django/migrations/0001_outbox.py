"""Creates the outbox table on PostgreSQL, and does nothing on other databases."""

from typing import Any

from django.db import migrations

from punctual import outbox


class RunOnPostgreSQL(migrations.RunSQL):
    def database_forwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if schema_editor.connection.vendor == "postgresql":
            super().database_forwards(app_label, schema_editor, *states)

    def database_backwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if schema_editor.connection.vendor == "postgresql":
            super().database_backwards(app_label, schema_editor, *states)


class Migration(migrations.Migration):
    initial = True
    operations = (RunOnPostgreSQL(outbox.schema(), f"drop table if exists {outbox.TABLE}"),)
