from django.core.management import call_command
from django.db import connections
from ledger.models import Tally, create_tables_in_stock

from .models import Domain, Tenant

call_command("makemigrations", "ledger", "tenants")
call_command("migrate_schemas", "--shared")
for name in ("north", "south"):
    connections["default"].set_schema_to_public()
    tenant = Tenant.objects.create(schema_name=name)
    Domain.objects.create(tenant=tenant, domain=f"{name}.test")
    with connections["stock"].cursor() as cursor:
        cursor.execute(f"CREATE SCHEMA {name}")
    for database in connections.all():
        database.set_tenant(tenant)
    create_tables_in_stock()
    for alias in connections:
        Tally.objects.using(alias).create(kind=name)
