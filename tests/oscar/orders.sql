-- Only the COMMIT refuses these customers, after the stock has been prepared.
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE check_violation; END';
CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON order_order DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.guest_email LIKE 'banned%') EXECUTE FUNCTION refuse();

-- PostgreSQL cannot prepare a NOTIFY, so the workers poll.
ALTER TABLE procrastinate_jobs DISABLE TRIGGER procrastinate_jobs_notify_queue_job_inserted_v1;
