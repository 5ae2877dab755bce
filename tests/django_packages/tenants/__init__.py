"""django-tenants, with a schema for each tenant in both databases."""
