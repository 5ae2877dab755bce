"""Wagtail and allauth, whose signals work in a second database and in database caches."""
