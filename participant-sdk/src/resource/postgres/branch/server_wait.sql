WITH RECURSIVE wait (look, ticket, awaited) AS (
    SELECT 1, hashtext(gen_random_uuid()::text), ARRAY(
        SELECT gid FROM pg_catalog.pg_prepared_xact()
        WHERE dbid = {database}
        AND starts_with(gid, 'pactum:' || split_part(current_setting('pactum.branch'), ':', 2) || ':'))
    UNION ALL
    SELECT look + 1, ticket, CASE
        WHEN pg_sleep(least(look, 8) * 0.003) IS NULL THEN NULL
        WHEN look > 2 AND CASE
            WHEN pg_advisory_xact_lock(hashtext(current_setting('pactum.branch')), ticket) IS NULL THEN false
            WHEN pg_try_advisory_lock(ticket, hashtext(current_setting('pactum.branch')))
            THEN NOT pg_advisory_unlock(ticket, hashtext(current_setting('pactum.branch')))
            ELSE true
        END THEN NULL
        ELSE ARRAY(SELECT gid FROM (SELECT (pg_catalog.pg_prepared_xact()).gid) AS prepared WHERE gid = ANY (awaited))
    END
    FROM wait WHERE cardinality(awaited) > 0)
SELECT FROM wait WHERE look = 0
