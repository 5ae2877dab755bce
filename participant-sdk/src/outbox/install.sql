CREATE SCHEMA IF NOT EXISTS pactum_participant;

DO $install$ BEGIN
-- CREATE INDEX IF NOT EXISTS would wait for prepared branches, and block all others meanwhile.
IF pg_catalog.to_regclass('pactum_participant.outbox') IS NOT NULL THEN RETURN; END IF;

-- Messages that no broker has acknowledged yet.
CREATE TABLE pactum_participant.outbox (
    destination text        NOT NULL,
    -- Drawn under the key's lock, so the messages of one key have the order of their commits.
    position    bigint      GENERATED ALWAYS AS IDENTITY (CACHE 1),
    -- Random, because a restored database gives out positions again.
    id          uuid        NOT NULL,
    -- The name of the branch that published it. NULL in a transaction without Pactum.
    branch      text,
    topic       text        NOT NULL,
    key         text,
    headers     jsonb,
    body        bytea       NOT NULL,
    created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    attempts    integer     NOT NULL DEFAULT 0,
    -- Set once it was held back: it then holds its key. 'infinity': it was rejected, and is tried again only slowly.
    retry_at    timestamptz,
    error       text,
    PRIMARY KEY (destination, position)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);
-- With expressions of its own, so that the planner cannot prefer another index, whatever its statistics say.
CREATE INDEX outbox_held ON pactum_participant.outbox ((destination || ':' || key)) WHERE num_nulls(retry_at) = 0;
CREATE INDEX outbox_retries ON pactum_participant.outbox (destination, retry_at) WHERE retry_at IS NOT NULL;

-- Messages that an operator has dropped. Pactum never deletes them.
CREATE TABLE pactum_participant.outbox_dropped (
    LIKE pactum_participant.outbox,
    dropped_at timestamptz NOT NULL DEFAULT now(),
    dropped_by text        NOT NULL,
    reason     text        NOT NULL
);

-- Messages that a consumer has handled.
CREATE TABLE pactum_participant.inbox (
    consumer   text        NOT NULL,
    id         text        NOT NULL,
    handled_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer, id)
);

-- Waits if another transaction is handling the same message.
CREATE FUNCTION pactum_participant.first_time(consumer text, id text) RETURNS boolean LANGUAGE plpgsql AS $first$
BEGIN
    IF (octet_length(consumer) BETWEEN 1 AND 256 AND octet_length(id) BETWEEN 1 AND 256) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a consumer and a message id must have 1 to 256 bytes each';
    END IF;
    INSERT INTO pactum_participant.inbox VALUES (consumer, id) ON CONFLICT DO NOTHING;
    RETURN FOUND;
END $first$;

END $install$;
DO $functions$ BEGIN
-- The functions of earlier versions lack the trace, and are replaced.
IF EXISTS (SELECT FROM pg_catalog.pg_proc WHERE pronamespace = 'pactum_participant'::regnamespace
           AND proname = 'publish' AND strpos(prosrc, 'pactum.traceparent') > 0) THEN RETURN; END IF;
CREATE OR REPLACE FUNCTION pactum_participant.publish(
    destination text, topic text, body bytea, key text DEFAULT NULL, headers jsonb DEFAULT NULL
) RETURNS uuid LANGUAGE plpgsql AS $publish$
DECLARE
    id      uuid := pg_catalog.gen_random_uuid();
    lock    bigint := pg_catalog.hashtextextended('pactum-outbox:' || destination || ':' || key, 0);
    locks   bigint[] := coalesce(nullif(current_setting('pactum.outbox_locks', true), ''), '{}');
    problem text := CASE
        WHEN (destination COLLATE "C" ~ '^[a-z0-9][a-z0-9._-]*$' AND octet_length(destination) <= 64) IS NOT TRUE
            THEN 'its destination must have 1 to 64 characters of a-z 0-9 - _ . and begin with a letter or digit'
        WHEN (topic ~ '^[!-~]+$' AND octet_length(topic) <= 249) IS NOT TRUE
            THEN 'its topic must have 1 to 249 characters of ASCII, without spaces'
        WHEN octet_length(key) NOT BETWEEN 1 AND 256 OR key ~ E'[\x01-\x1f\x7f]'
            THEN 'its key must have 1 to 256 bytes, without control characters'
        WHEN body IS NULL THEN 'its body is NULL'
        WHEN octet_length(body) > 921600 THEN 'its body is larger than 900 KiB'
        WHEN jsonb_typeof(headers) <> 'object' THEN 'its headers must be a JSON object'
        WHEN octet_length(headers::text) > 16384 THEN 'its headers are larger than 16 KiB'
        WHEN cardinality(locks) >= 64 AND lock <> ALL (locks) THEN 'a transaction can use at most 64 keys in one database'
    END;
BEGIN
    IF problem IS NULL AND headers IS NOT NULL THEN
        SELECT min(CASE
            WHEN name !~ '^[A-Za-z0-9._-]+$' THEN 'the name of a header must consist of A-Z a-z 0-9 - _ .'
            WHEN name ~* '^pactum-' THEN 'the name of a header must not begin with pactum-'
            WHEN jsonb_typeof(value) <> 'string' OR value #>> '{}' ~ E'[\x01-\x1f\x7f]'
                THEN 'the value of a header must be a string without control characters'
        END) INTO problem FROM jsonb_each(headers) AS header (name, value);
    END IF;
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'the message is refused: ' || problem;
    END IF;
    -- The receiver continues the trace of the transaction, unless the program has set another.
    IF current_setting('pactum.traceparent', true) ~ '^[0-9a-f-]{55}$'
       AND NOT EXISTS (SELECT FROM jsonb_object_keys(headers) AS name WHERE lower(name) = 'traceparent') THEN
        headers := jsonb_build_object('traceparent', current_setting('pactum.traceparent')) || coalesce(headers, '{}');
    END IF;
    -- The lock lasts until the commit, also through PREPARE TRANSACTION. It uses the server's shared memory.
    IF key IS NOT NULL AND lock <> ALL (locks) THEN
        PERFORM pg_catalog.pg_advisory_xact_lock(lock), set_config('pactum.outbox_locks', (locks || lock)::text, true);
    END IF;
    INSERT INTO pactum_participant.outbox (destination, id, branch, topic, key, headers, body)
    VALUES (destination, id, nullif(current_setting('pactum.branch', true), ''), topic, key, headers, body);
    RETURN id;
END $publish$;

-- Without this one, a client's string would be read as bytea, where a backslash has a meaning.
CREATE OR REPLACE FUNCTION pactum_participant.publish(
    destination text, topic text, body text, key text DEFAULT NULL, headers jsonb DEFAULT NULL
) RETURNS uuid LANGUAGE sql
RETURN pactum_participant.publish(destination, topic, pg_catalog.convert_to(body, 'UTF8'), key, headers);

-- A service that installs at each start may have another role than the functions' owner.
EXCEPTION WHEN insufficient_privilege THEN NULL;
END $functions$;

-- A published table without a key refuses updates and deletes, unless the whole row identifies it. Unlike a key, this needs
-- no change at subscribers. It stands apart, so that it also mends a table that version 0.2.0 has created.
DO $identity$ BEGIN
IF EXISTS (SELECT FROM pg_catalog.pg_class c
           WHERE c.oid = 'pactum_participant.outbox_dropped'::regclass AND c.relreplident = 'd'
             AND NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisprimary)) THEN
    -- A service that starts must not wait for a backup.
    LOCK pactum_participant.outbox_dropped NOWAIT;
    ALTER TABLE pactum_participant.outbox_dropped REPLICA IDENTITY FULL;
END IF;
EXCEPTION WHEN insufficient_privilege OR lock_not_available OR undefined_table THEN
    RAISE WARNING USING MESSAGE = 'deletes from outbox_dropped fail if it is published, and that cannot be mended now ('
        || SQLERRM || '). As its owner, run: ALTER TABLE pactum_participant.outbox_dropped REPLICA IDENTITY FULL';
END $identity$;

-- A migration tool that does not know these tables would drop them. DROP TABLE fails while a view depends on a table.
DO $guard$ BEGIN
IF pg_catalog.to_regclass('pactum_participant.do_not_drop_the_messages') IS NULL THEN
    CREATE VIEW pactum_participant.do_not_drop_the_messages AS
    SELECT FROM pactum_participant.outbox, pactum_participant.outbox_dropped, pactum_participant.inbox WHERE false;
END IF;
-- A service that installs at each start may have another role than the tables' owner.
EXCEPTION WHEN insufficient_privilege OR undefined_table OR duplicate_table OR unique_violation THEN NULL;
END $guard$;
