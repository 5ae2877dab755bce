DO $install$
DECLARE
    installed regproc := pg_catalog.to_regproc('pactum_participant.claim_key');
BEGIN
-- Functions with a lower revision, or with none, are replaced, which keeps their rights and waits for no request.
IF substring(pg_catalog.obj_description(installed, 'pg_proc') FROM '^revision ([0-9]+)$')::int >= 4 THEN RETURN; END IF;
SET LOCAL lock_timeout = '2s';

-- ALTER TABLE with IF NOT EXISTS would wait for prepared branches, and block all others meanwhile.
IF installed IS NULL THEN
    -- A request is a row of the inbox. Its consumer is 'request:' and its scope, and its id is its key.
    ALTER TABLE pactum_participant.inbox ADD digest bytea, ADD result text, ADD expires_at timestamptz;
    CREATE INDEX inbox_expiry ON pactum_participant.inbox (expires_at) WHERE expires_at IS NOT NULL;
END IF;

-- Under SERIALIZABLE, a search conflicts with each new key in the table or the index page that it has read. So a new key is
-- reached only by ON CONFLICT or by its ctid, and no function scans the table, however small that is.

-- Returns NULL for a new key, and otherwise its result. Waits while another transaction has the key.
CREATE OR REPLACE FUNCTION pactum_participant.claim_key(scope text, key text, request text, keep interval DEFAULT NULL)
RETURNS text LANGUAGE plpgsql SET enable_seqscan = off AS $claim$
DECLARE
    owner   text := 'request:' || scope;
    asked   bytea;
    usual   text := current_setting('lock_timeout');
    earlier pactum_participant.inbox;
    problem text := CASE
        WHEN (octet_length(key) BETWEEN 1 AND 256) IS NOT TRUE THEN 'it must have 1 to 256 bytes'
        WHEN btrim(key, E'"''\\, \t') = '' THEN 'it must have more than quotes, commas and blanks'
        WHEN (octet_length(scope) BETWEEN 1 AND 256) IS NOT TRUE THEN 'its scope must have 1 to 256 bytes'
        WHEN request IS NULL THEN 'its request must not be NULL'
        WHEN keep NOT BETWEEN '1 second' AND '366 days' THEN 'it can be kept for 1 second to 366 days'
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the idempotency key is refused: ' || problem;
    END IF;
    asked := pg_catalog.sha256(pg_catalog.convert_to(request, 'UTF8'));
    -- A row can expire and be deleted between two of these statements.
    FOR attempt IN 1..5 LOOP
        -- A branch has a limit already. Without one, repetitions of a stuck request would take all workers of a service.
        PERFORM set_config('lock_timeout', '30s', true) WHERE usual = '0';
        -- The SDKs claim a key after their work, and have this lock meanwhile. Other callers wait for it here.
        IF current_setting('pactum.has_turn', true) IS DISTINCT FROM 'on' THEN
            BEGIN
                PERFORM pg_catalog.pg_advisory_xact_lock_shared(pg_catalog.hashtextextended('pactum-key:'
                    || encode(convert_to(scope, 'UTF8'), 'hex') || ':' || encode(convert_to(key, 'UTF8'), 'hex'), 0));
                -- This frees the lock, so that a transaction can claim any number of keys.
                RAISE raise_exception;
            EXCEPTION WHEN raise_exception THEN NULL;
            END;
        END IF;
        INSERT INTO pactum_participant.inbox (consumer, id, digest, expires_at)
        VALUES (owner, key, asked, now() + coalesce(keep, '24 hours')) ON CONFLICT DO NOTHING;
        usual := set_config('lock_timeout', usual, true);
        IF FOUND THEN RETURN NULL; END IF;
        SELECT * INTO earlier FROM pactum_participant.inbox WHERE consumer = owner AND id = key;
        IF NOT FOUND OR earlier.expires_at < now() THEN
            -- IS TRUE keeps the planner from searching all expired keys for this one.
            DELETE FROM pactum_participant.inbox WHERE consumer = owner AND id = key AND (expires_at < now()) IS TRUE;
        ELSIF earlier.digest IS DISTINCT FROM asked THEN
            RAISE unique_violation USING CONSTRAINT = 'pactum_idempotency_key',
                MESSAGE = 'the idempotency key was used for another request';
        ELSIF earlier.result IS NULL THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'this transaction has claimed the idempotency key already';
        ELSE
            RETURN earlier.result;
        END IF;
    END LOOP;
    RAISE serialization_failure USING MESSAGE = 'the idempotency key exists, and cannot be read';
END $claim$;

CREATE OR REPLACE FUNCTION pactum_participant.store_result(scope text, key text, result text)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $store$
DECLARE
    is_claimed boolean;
BEGIN
    IF result IS NULL THEN
        RAISE program_limit_exceeded USING MESSAGE = 'the result for an idempotency key must be a text, not NULL';
    END IF;
    -- Its time counts from the end of the work.
    INSERT INTO pactum_participant.inbox (consumer, id) VALUES ('request:' || scope, key) ON CONFLICT (consumer, id)
    DO UPDATE SET result = store_result.result, expires_at = inbox.expires_at + (clock_timestamp() - now())
    WHERE inbox.result IS NULL RETURNING digest IS NOT NULL INTO is_claimed;
    IF is_claimed IS NOT TRUE THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the idempotency key is not claimed, or has its result already';
    END IF;
    -- One key in 64 removes expired ones, four times as fast as they come. Its search passes all removed keys that an old
    -- snapshot may still see, so the others are spared. At other levels, two transactions that do so would be in conflict.
    IF pg_catalog.hashtext(scope || key) & 63 = 0 AND current_setting('transaction_isolation') = 'read committed' THEN
        DELETE FROM pactum_participant.inbox WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM pactum_participant.inbox WHERE expires_at < now() ORDER BY expires_at LIMIT 256 FOR UPDATE SKIP LOCKED));
    END IF;
END $store$;

-- A repetition would find the key, and have nothing to answer. The trigger may run as the owner of branches, who has no rights.
CREATE OR REPLACE FUNCTION pactum_participant.demand_result() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $demand$
BEGIN
    -- SET CONSTRAINTS ALL IMMEDIATE runs this in the middle of the work. So a caller that never omits the result says so.
    IF current_setting('pactum.result_follows', true) = 'on' THEN RETURN NULL; END IF;
    IF EXISTS (SELECT FROM pactum_participant.inbox WHERE ctid = NEW.ctid AND result IS NULL) THEN
        RAISE check_violation USING MESSAGE = 'an idempotency key has no result: call store_result in the same transaction';
    END IF;
    RETURN NULL;
END $demand$;

IF installed IS NULL THEN
    REVOKE ALL ON FUNCTION pactum_participant.demand_result FROM PUBLIC;
    CREATE CONSTRAINT TRIGGER demand_result AFTER INSERT ON pactum_participant.inbox DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.digest IS NOT NULL) EXECUTE FUNCTION pactum_participant.demand_result();
END IF;
COMMENT ON FUNCTION pactum_participant.claim_key IS 'revision 4';

EXCEPTION WHEN insufficient_privilege THEN
    IF installed IS NULL THEN RAISE; END IF;
    -- A service that installs at each start goes on with the functions that are there.
    RAISE WARNING USING MESSAGE = 'the functions for idempotency keys are outdated (' || SQLERRM
        || '). As their owner, run: pactum outbox install --keys';
END $install$;
