from django.core.management import call_command
from ledger.models import create_tables_in_stock

call_command("makemigrations", "ledger")
call_command("migrate")
create_tables_in_stock()
