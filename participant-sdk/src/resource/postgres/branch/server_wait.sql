DO $$
DECLARE
    branch text := current_setting('pactum.branch');
    awaited text[] := ARRAY(
        SELECT gid FROM pg_catalog.pg_prepared_xact()
        WHERE starts_with(gid, 'pactum:' || split_part(branch, ':', 2) || ':')
        AND dbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()));
    ticket int;
BEGIN
    IF awaited = '{}' THEN RETURN; END IF;
    ticket := hashtext(gen_random_uuid()::text);
    PERFORM pg_advisory_xact_lock(hashtext(branch), ticket);
    FOR look IN 1..2147483647 LOOP
        PERFORM pg_sleep(least(look, 20) * 0.0005);
        EXIT WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() WHERE gid = ANY (awaited));
        CONTINUE WHEN look < 8;
        EXIT WHEN EXISTS (
            SELECT FROM pg_catalog.pg_lock_status()
            WHERE locktype = 'advisory' AND NOT granted AND classid::int = hashtext(branch) AND objid::int = ticket);
    END LOOP;
END $$
