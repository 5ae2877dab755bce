"""The `ENGINE` for a project whose tests run on SQLite."""
