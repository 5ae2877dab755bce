-- Creates tables of Pactum. If logical replication would send them to subscribers that are not ready, it fails, creates
-- nothing, and says what to do.
DO $pactum$
DECLARE
    home constant text := '{schema}';
    is_new constant boolean := pg_catalog.to_regnamespace(home) IS NULL;
    -- The schema's comment says what subscribers have: replicated/inbox/3 means the first three columns of that table.
    stated constant text := pg_catalog.obj_description(pg_catalog.to_regnamespace(home), 'pg_namespace');
    widths_before jsonb;
    checks_before jsonb;
    grown record;
    publishing text[];
    publications text[];
    parts text[];
    at_subscriber text[];
    at_publisher text[];
    to_state text[];
    indent constant text := E'\n    ';
BEGIN
    SELECT jsonb_object_agg(c.relname, c.relnatts),
           jsonb_object_agg(c.relname, ARRAY(SELECT conname FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND contype = 'c'))
    INTO widths_before, checks_before
    FROM pg_catalog.pg_class c WHERE c.relnamespace = pg_catalog.to_regnamespace(home) AND c.relkind = 'r';

    -- With IF NOT EXISTS, this would need the right to create schemas even if the schema exists.
    IF is_new THEN
        CREATE SCHEMA {schema};
    END IF;
    EXECUTE $statements$
{statements}
$statements$;

    FOR grown IN
        SELECT c.oid, c.relnamespace, c.relname::text AS name, c.relnatts AS width, known
        FROM pg_catalog.pg_class c, greatest(
            0,
            (widths_before ->> c.relname::text)::int,
            substring(stated FROM '.*replicated/' || c.relname || '/([0-9]{1,4})')::int
        ) AS known
        WHERE c.relnamespace = pg_catalog.to_regnamespace(home) AND c.relkind = 'r' AND c.relnatts > known
        ORDER BY c.relname
    LOOP
        -- The view pg_publication_tables can wait for a lock on any published table. A publication that lists its columns
        -- sends no new one. PostgreSQL 14 has neither such lists nor publications of schemas.
        publishing := ARRAY(
            SELECT p.pubname FROM pg_catalog.pg_publication p
            WHERE p.puballtables OR EXISTS (
                SELECT FROM pg_catalog.pg_publication_rel r
                WHERE r.prpubid = p.oid AND r.prrelid = grown.oid AND to_jsonb(r) ->> 'prattrs' IS NULL));
        IF pg_catalog.to_regclass('pg_catalog.pg_publication_namespace') IS NOT NULL THEN
            publishing := publishing || ARRAY(
                SELECT p.pubname::text FROM pg_catalog.pg_publication p
                JOIN pg_catalog.pg_publication_namespace n ON n.pnpubid = p.oid WHERE n.pnnspid = grown.relnamespace);
        END IF;
        CONTINUE WHEN cardinality(publishing) = 0;
        publications := publications || publishing;
        to_state := to_state || concat('replicated/', grown.name, '/', grown.width);

        -- A subscriber gets only the columns and the key. A first row of its own would collide with the publisher's.
        parts := ARRAY(
            SELECT concat(CASE WHEN grown.known > 0 THEN 'ADD IF NOT EXISTS ' END,
                          quote_ident(attname), ' ', format_type(atttypid, atttypmod),
                          CASE WHEN grown.known = 0 AND attnotnull THEN ' NOT NULL' END)
            FROM pg_catalog.pg_attribute WHERE attrelid = grown.oid AND attnum > grown.known AND NOT attisdropped
            ORDER BY attnum);
        IF grown.known = 0 THEN
            parts := parts || ARRAY(
                SELECT pg_get_constraintdef(oid) FROM pg_catalog.pg_constraint WHERE conrelid = grown.oid AND contype = 'p');
            -- This must fail where the table exists, since it may hold the rows of another database.
            at_subscriber := at_subscriber || concat('CREATE TABLE ', home, '.', grown.name, ' (', array_to_string(parts, ', '), ');');
        ELSE
            -- A subscriber that was set up by pg_dump has the old checks, and would refuse rows that are allowed now.
            parts := parts || ARRAY(
                SELECT 'DROP CONSTRAINT IF EXISTS ' || quote_ident(former)
                FROM jsonb_array_elements_text(checks_before -> grown.name) AS former
                WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = grown.oid AND conname = former));
            at_subscriber := at_subscriber || concat('ALTER TABLE ', home, '.', grown.name, ' ', array_to_string(parts, ', '), ';');
        END IF;
    END LOOP;
    IF publications IS NULL THEN
        RETURN;
    END IF;

    at_subscriber := concat('CREATE SCHEMA IF NOT EXISTS ', home, ';') || at_subscriber;
    IF is_new THEN
        at_publisher := ARRAY[concat('CREATE SCHEMA IF NOT EXISTS ', home, ' AUTHORIZATION ', quote_ident(current_user), ';')];
    END IF;
    at_publisher := at_publisher
        || concat('COMMENT ON SCHEMA ', home, ' IS ', quote_literal(array_to_string(stated || to_state, ' ')), ';');
    RAISE USING ERRCODE = '{code}', MESSAGE = concat(
        'nothing was created in the database ', quote_ident(current_database()),
        ', because new tables or columns of Pactum would be published (by ',
        (SELECT string_agg(DISTINCT quote_ident(name), ', ') FROM unnest(publications) AS name),
        '). A subscriber that lacks them stops applying all changes, also those of your own tables.',
        E'\n  1. Run this at each subscriber, as the owner of its subscription:',
        indent, array_to_string(at_subscriber, indent),
        E'\n  2. State that this is done. Run this in the database ', quote_ident(current_database()),
        ' at the publisher, as the owner of the schema:',
        indent, array_to_string(at_publisher, indent),
        E'\n  If a subscriber has such a table already, or is to replace the publisher, read docs/databases/replication.md first; ',
        'prepare the subscribers with these two steps, and try again');
END $pactum$;
