"""Procrastinate and django-tasks, whose jobs look for a row in a second database."""
