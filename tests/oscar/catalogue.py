"""Adds the products. Oscar believes that it has enough of each."""

from oscar.apps.analytics.models import ProductRecord
from oscar.apps.catalogue.models import ProductClass
from oscar.apps.partner.models import Partner

kind, partner = ProductClass.objects.create(name="all", requires_shipping=False), Partner.objects.create(name="we")
for number, title in enumerate(["lamp", "vase", "chair"], 1):
    product = kind.products.create(pk=number, title=title)
    product.stockrecords.create(partner=partner, partner_sku=title, price=1, num_in_stock=1_000_000)
    # Two first buyers at once would both insert it.
    ProductRecord.objects.create(product=product)
