-- What coordinators tell each other for operators (coordinator/log/src/notes.rs). No outcome depends on it. This is no numbered
-- step, so that older coordinators can still start.
DO $$
DECLARE
    given record;
BEGIN
    IF to_regclass('pactum.notes') IS NOT NULL THEN
        RETURN;
    END IF;
    -- It is made again if it is lost, so it need not wait for a standby.
    SET LOCAL synchronous_commit = off;
    -- Unlogged, so that frequent changes reach neither the write-ahead log nor a subscriber of logical replication. If a crash or
    -- a failover empties the table, the running coordinators fill it again.
    CREATE UNLOGGED TABLE pactum.notes (
        name text PRIMARY KEY,
        -- Empty if the note was removed.
        content bytea NOT NULL,
        written_at timestamptz NOT NULL
    );
    FOR given IN
        SELECT a.grantee, a.privilege_type
        FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'pactum.incarnations'::regclass
    LOOP
        EXECUTE format('GRANT %s ON pactum.notes TO %s', given.privilege_type,
                       CASE WHEN given.grantee = 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END);
    END LOOP;
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation THEN
    -- Another process was faster.
    NULL;
END
$$;
