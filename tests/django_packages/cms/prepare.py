from django.contrib.auth.models import User
from django.core.management import call_command
from ledger.models import create_tables_in_stock, enter

for alias in ("default", "stock"):
    call_command("createcachetable", f"cache_{alias}", database=alias)
call_command("makemigrations", "ledger", "cms")
call_command("migrate")
create_tables_in_stock()
for alias in ("default", "stock"):
    enter(alias, "sample", alias)
User.objects.create_superuser("editor", password="secret")
