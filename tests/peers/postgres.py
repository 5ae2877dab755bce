"""What the comparisons do with their PostgreSQL servers between and during the measurements."""

from kit import Postgres, until


def forced_writes(server: Postgres) -> int:
    """Returns how often the server has forced its write-ahead log since its start."""
    # Sessions report their numbers when they end. So wait until only this query's own session is left.
    sessions = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
    until("all sessions of PostgreSQL have ended", lambda: server.psql(sessions) == "1")

    # Since version 18 another view has this number.
    if int(server.psql("SHOW server_version_num")) >= 180_000:
        return int(server.psql("SELECT sum(fsyncs) FROM pg_stat_io WHERE object = 'wal'"))
    return int(server.psql("SELECT wal_sync FROM pg_stat_wal"))


def empty(log: Postgres) -> None:
    """Deletes all decisions, so that each measurement starts with an empty log. The log must not be in use."""
    tables = "hand_written_decisions"
    if log.psql("SELECT to_regclass('pactum.decisions')"):
        tables += ", pactum.decisions, pactum.stragglers, pactum.undecided"
    log.psql(f"TRUNCATE {tables}")


def writers(bank: Postgres, seconds: float) -> float:
    """Returns how many transactions hold locks on accounts, on average. The server looks every few milliseconds."""
    watch = f"""
        DO $$ DECLARE looks float8 := 0; locks float8 := 0; BEGIN
        WHILE clock_timestamp() < now() + make_interval(secs => {seconds}) LOOP
            SELECT looks + 1, locks + count(*) INTO looks, locks FROM pg_locks
            WHERE relation = 'accounts'::regclass AND mode = 'RowExclusiveLock';
            PERFORM pg_sleep(random() * 0.004);
        END LOOP;
        PERFORM set_config('peers.writers', (locks / looks)::text, false);
        END $$"""
    return float(bank.psql(watch, "SHOW peers.writers"))
