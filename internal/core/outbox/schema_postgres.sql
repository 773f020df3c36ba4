
-- Wakes an idle relay, which holds the advisory lock. NOTIFY serializes commits, so a busy relay
-- polls instead.
CREATE OR REPLACE FUNCTION holdfast_outbox_notify() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT pg_try_advisory_xact_lock_shared(1752132708, TG_RELID::integer) THEN
        PERFORM pg_notify('holdfast_outbox', '');
    END IF;
    RETURN NULL;
END
$$;
DROP TRIGGER IF EXISTS holdfast_outbox_notify ON holdfast_outbox;
CREATE TRIGGER holdfast_outbox_notify AFTER INSERT ON holdfast_outbox
    FOR EACH STATEMENT EXECUTE FUNCTION holdfast_outbox_notify();

-- Locks the row of a SQL step until the transaction ends, and returns what an earlier one stored.
CREATE OR REPLACE FUNCTION holdfast_begin_step(
    step_key text, step_job_id text, step_path text, OUT existed boolean, OUT result text, OUT hints text
) LANGUAGE plpgsql AS $$
DECLARE
    lock_id bigint := hashtextextended(step_key, 0);
    patience interval := current_setting('idle_in_transaction_session_timeout');
BEGIN
    IF patience = interval '0' THEN
        patience := set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
    IF current_setting('synchronous_commit') = 'off' THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    WHILE NOT pg_try_advisory_xact_lock(lock_id) LOOP
        -- No timeout covers a client that has stopped in the middle of a statement.
        PERFORM pg_stat_clear_snapshot();
        PERFORM pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE locktype = 'advisory' AND granted AND objsubid = 1
            AND (classid::bigint << 32 | objid::bigint) = lock_id AND datname = current_database()
            AND wait_event_type = 'Client' AND state_change < clock_timestamp() - patience;
        PERFORM pg_sleep(0.05);
    END LOOP;
    INSERT INTO holdfast_steps (key, job_id, path) VALUES (step_key, step_job_id, step_path)
        ON CONFLICT DO NOTHING;
    existed := NOT FOUND;
    IF existed THEN
        SELECT s.result, s.hints INTO result, hints FROM holdfast_steps s WHERE s.key = step_key;
    END IF;
END
$$;
