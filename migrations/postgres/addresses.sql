-- The addresses at which the log was used, and the run of the server at that time. By them a copy of the server's files
-- is noticed (coordinator/log/src/postgres/history/moving.rs). This is no numbered step, so that older coordinators can still start.
DO $$
DECLARE
    given record;
BEGIN
    IF to_regclass('pactum.addresses') IS NOT NULL THEN
        RETURN;
    END IF;
    -- It is made again if it is lost, so it need not wait for a standby.
    SET LOCAL synchronous_commit = off;
    CREATE TABLE pactum.addresses (
        -- Host and port, as in the URL.
        address text PRIMARY KEY,
        server_started_at timestamptz NOT NULL
    );
    FOR given IN
        SELECT a.grantee, a.privilege_type
        FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'pactum.incarnations'::regclass
    LOOP
        EXECUTE format('GRANT %s ON pactum.addresses TO %s', given.privilege_type,
                       CASE WHEN given.grantee = 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END);
    END LOOP;
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation THEN
    -- Another process was faster.
    NULL;
END
$$;
