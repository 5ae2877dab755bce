-- The versions of all definitions. `definitions` is the query that catalogs.sql returns. $1 is the only schema to dump, or NULL.
WITH RECURSIVE definitions (catalog, class, object, version, name) AS ({catalogs}),
other_schemas AS (
    SELECT tableoid, oid FROM pg_namespace WHERE nspname ~ '^pg_(temp|toast)' OR nspname <> $1
),
not_dumped (class, object) AS (
    SELECT tableoid, oid FROM other_schemas
    UNION SELECT tableoid, oid FROM pg_class WHERE relnamespace IN (SELECT oid FROM other_schemas)
    UNION SELECT classid, objid FROM pg_depend JOIN not_dumped ON (refclassid, refobjid) = (class, object)
          WHERE objsubid = 0 AND (deptype IN ('a', 'i') OR class = 'pg_namespace'::regclass)
),
ignored (class, object) AS (
    TABLE not_dumped
    UNION ALL SELECT pg_enum.tableoid, oid FROM pg_enum JOIN not_dumped ON (class, object) = ('pg_type'::regclass, enumtypid)
),
-- What COPY needs to find a table and to print its rows, although pg_dump has no lock on it.
unlocked (class, object) AS (
    SELECT tableoid, oid FROM pg_namespace
    UNION SELECT tableoid, oid FROM pg_enum
    -- The tables of extensions.
    UNION SELECT 'pg_class'::regclass::oid, unnest(extconfig) FROM pg_extension
    -- Composite types that are in use.
    UNION SELECT relation.tableoid, relation.oid FROM pg_class relation
          JOIN pg_type type ON type.oid = reltype
          CROSS JOIN unnest(ARRAY[type.oid, typarray]) used
          JOIN pg_depend ON (refclassid, refobjid, deptype) = (type.tableoid, used, 'n')
          WHERE relkind NOT IN ('r', 'p')
)
-- Names are sent as bytes, since those of a database in SQL_ASCII may have any encoding.
SELECT catalog::regclass::text AS catalog, class::regclass::text AS class, object::int8, count(*) AS rows,
       convert_to(version, getdatabaseencoding()) AS version,
       convert_to(min(name), getdatabaseencoding()) AS name,
       bool_or(unlocked.object IS NOT NULL) AS is_unlocked
FROM definitions LEFT JOIN unlocked USING (class, object)
WHERE NOT EXISTS (SELECT FROM ignored WHERE (ignored.class, ignored.object) = (definitions.class, definitions.object))
GROUP BY definitions.catalog, definitions.class, definitions.object, definitions.version
