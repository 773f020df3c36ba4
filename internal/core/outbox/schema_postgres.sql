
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
    deadline timestamptz;
BEGIN
    IF patience = interval '0' THEN
        patience := set_config('idle_in_transaction_session_timeout', '30s', true);
    END IF;
    IF current_setting('synchronous_commit') = 'off' THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    -- A statement would otherwise keep the lock after its worker has closed the connection.
    IF current_setting('client_connection_check_interval', true) = '0' THEN
        BEGIN
            PERFORM set_config('client_connection_check_interval', '1s', true);
        EXCEPTION WHEN invalid_parameter_value THEN
            NULL; -- The server's operating system does not support it.
        END;
    END IF;
    deadline := clock_timestamp() + patience + interval '10s';
    WHILE NOT pg_try_advisory_xact_lock(lock_id) LOOP
        IF clock_timestamp() > deadline THEN
            RAISE lock_not_available USING MESSAGE = 'another transaction is still running this SQL step',
                HINT = 'To end that of a paused worker, use its role, or one with pg_read_all_stats and pg_signal_backend.';
        END IF;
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

-- Keeps a SQL step's writes from committing without its result, as they would in autocommit mode.
CREATE OR REPLACE FUNCTION holdfast_step_has_result() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM holdfast_steps WHERE key = NEW.key AND result IS NULL) THEN
        RAISE invalid_transaction_termination USING MESSAGE = 'a SQL step was committed before it had a result';
    END IF;
    RETURN NULL;
END
$$;
DROP TRIGGER IF EXISTS holdfast_step_has_result ON holdfast_steps;
CREATE CONSTRAINT TRIGGER holdfast_step_has_result AFTER INSERT ON holdfast_steps INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION holdfast_step_has_result();
