-- A migration tool that does not know the log's tables would drop them. DROP TABLE fails while a view depends on a table,
-- unless the tool adds CASCADE. This is no numbered step, so that older coordinators can still start.
DO $$
BEGIN
    IF to_regclass('pactum.do_not_drop_the_log') IS NULL THEN
        SET LOCAL synchronous_commit = off;
        CREATE VIEW pactum.do_not_drop_the_log AS
        SELECT FROM pactum.decisions, pactum.stragglers, pactum.undecided, pactum.heuristics, pactum.incarnations,
                    pactum.progress, pactum.log_state, pactum.events, pactum.audit, pactum.migrations
        WHERE false;
    END IF;
EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation THEN
    -- Another process was faster.
    NULL;
END
$$;
