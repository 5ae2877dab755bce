-- Returns a query for the rows of all catalogs that define objects. The server lists them, so a new kind of object is covered.
-- A catalog's first column is the oid of its object, or refers to the object of which the row is a part.
SELECT string_agg(format('SELECT %s::oid, %s::oid, %I::oid, %s, %s::text FROM %s',
           catalog.oid,
           coalesce(whole.pktable::oid, catalog.oid),
           first.attname,
           -- REINDEX and REFRESH write these rows anew, but a dump has no contents of indexes and materialized views.
           -- The same holds for TRUNCATE and the relations $2, whose rows are not dumped.
           CASE catalog.relname WHEN 'pg_class'
               THEN $$CASE WHEN relkind IN ('i', 'm') OR oid::int8 = ANY ($2) THEN relnamespace || '.' || relname ELSE xmin::text END$$
               ELSE 'xmin::text' END,
           coalesce(quote_ident(label.attname), 'NULL'),
           catalog.oid::regclass), ' UNION ALL ')
FROM pg_class catalog
JOIN pg_attribute first ON first.attrelid = catalog.oid AND first.attnum = 1
LEFT JOIN pg_get_catalog_foreign_keys() whole ON whole.fktable = catalog.oid AND whole.fkcols = ARRAY[first.attname::text]
LEFT JOIN LATERAL (
    SELECT attname FROM pg_attribute
    WHERE attrelid = catalog.oid AND atttypid = 'name'::regtype AND first.attname = 'oid' ORDER BY attnum LIMIT 1
) label ON true
WHERE catalog.relnamespace = 'pg_catalog'::regnamespace AND catalog.relkind = 'r' AND NOT catalog.relisshared
  AND (first.attname = 'oid' OR whole.pktable IS NOT NULL)
  AND has_table_privilege(catalog.oid, 'SELECT')
  -- These change in daily work, and define nothing.
  AND catalog.relname NOT IN ('pg_depend', 'pg_statistic', 'pg_statistic_ext_data', 'pg_largeobject', 'pg_largeobject_metadata',
                              'pg_subscription_rel')
