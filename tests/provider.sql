-- Makes a database like one of a strict provider. A superuser runs this in it.
--
-- The role `customer` owns the database, and is no superuser. It may call no function that reads the server's control
-- data or write-ahead log, or that signals other sessions. That is more than any provider in docs/databases/managed.md is known to withhold.
DO $$
DECLARE
    withheld regprocedure;
BEGIN
    IF to_regrole('customer') IS NULL THEN
        CREATE ROLE customer LOGIN PASSWORD 'secret' CREATEDB CREATEROLE;
    END IF;
    EXECUTE format('ALTER DATABASE %I OWNER TO customer', current_database());
    FOR withheld IN
        SELECT oid FROM pg_proc
         WHERE proname ~ '^pg_(control_|current_wal_|last_wal_|walfile_|logical_|replication_|xact_|cancel_|terminate_|blocking_)'
    LOOP
        EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', withheld);
    END LOOP;
    REVOKE SELECT ON pg_stat_replication FROM PUBLIC;
END $$
