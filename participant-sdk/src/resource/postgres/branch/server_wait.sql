WITH RECURSIVE wait (look, ticket, awaited) AS (
    SELECT 1, hashtext(gen_random_uuid()::text), ARRAY(
        SELECT gid FROM pg_catalog.pg_prepared_xact()
        WHERE dbid = {database}
        AND starts_with(gid, 'pactum:' || split_part(current_setting('pactum.branch'), ':', 2) || ':'))
    UNION ALL
    SELECT look + 1, ticket, CASE
        WHEN pg_sleep(least(look, 5) * 0.002) IS NULL THEN NULL
        WHEN look > 3
        AND pg_advisory_xact_lock(hashtext(current_setting('pactum.branch')), ticket) IS NOT NULL
        AND (SELECT count(*) > 0 FROM (SELECT pg_catalog.pg_lock_status() AS it) AS locks
            WHERE (it).locktype = 'advisory' AND NOT (it).granted AND (it).objid::int = ticket
            AND (it).classid::int = hashtext(current_setting('pactum.branch'))) THEN NULL
        ELSE ARRAY(SELECT gid FROM (SELECT (pg_catalog.pg_prepared_xact()).gid) AS prepared WHERE gid = ANY (awaited))
    END
    FROM wait WHERE cardinality(awaited) > 0)
SELECT FROM wait WHERE look = 0
