-- Only for a log on several servers. What a server needs so that it can be replaced without a loss.

ALTER TABLE pactum.log_state
    -- Drawn when the server is admitted, and a part of its identity: servers from one machine image agree in all other
    -- parts. Null on a server that was admitted before this step, because others have stored its identity.
    ADD COLUMN token uuid;

-- The entries that other servers have added to their chains (decision_log/majority/auditing.rs). A server that went back
-- in time may have given a number twice, so the hash is a part of the key.
CREATE TABLE pactum.audit_copies (LIKE pactum.audit INCLUDING CONSTRAINTS, PRIMARY KEY (number, hash));
CREATE INDEX audit_copies_beginnings ON pactum.audit_copies (number) WHERE kind = 'begun' AND incarnation IS NOT NULL;
CREATE INDEX audit_copies_ends ON pactum.audit_copies (begun) WHERE begun IS NOT NULL;

CREATE TRIGGER audit_is_only_added_to BEFORE UPDATE OR DELETE OR TRUNCATE ON pactum.audit_copies
    FOR EACH STATEMENT EXECUTE FUNCTION pactum.audit_refuses_change();
ALTER TABLE pactum.audit_copies ENABLE ALWAYS TRIGGER audit_is_only_added_to;

-- Roles that may read the audit or add to it may do the same with its copies.
DO $$
DECLARE
    given record;
BEGIN
    FOR given IN
        SELECT a.grantee, a.privilege_type
        FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'pactum.audit'::regclass AND a.privilege_type IN ('SELECT', 'INSERT')
    LOOP
        EXECUTE format('GRANT %s ON pactum.audit_copies TO %s', given.privilege_type,
                       CASE WHEN given.grantee = 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END);
    END LOOP;
END
$$;
