-- The bank. The tellers of all drivers call only order_transfer and post. No constraint keeps a
-- transfer from being posted twice, or without having been committed.
CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
INSERT INTO accounts SELECT generate_series(0, {accounts} - 1);

CREATE TABLE transfers (
    position  serial PRIMARY KEY,
    name      text NOT NULL UNIQUE,
    plan      jsonb NOT NULL,
    -- The step that was posted last.
    step      text NOT NULL DEFAULT 'none',
    overtaken boolean NOT NULL DEFAULT false
);
CREATE INDEX ON transfers (position) WHERE step <> 'credit';

CREATE TABLE entries (id serial, transfer text, step text, note text);

-- The lock makes the positions of a serial key the order of its commits.
CREATE FUNCTION order_transfer(plan jsonb) RETURNS void LANGUAGE sql AS $$
    SELECT pg_advisory_xact_lock(1, hashtext(plan->>'serial')) WHERE plan->>'serial' <> '';
    INSERT INTO transfers (name, plan) VALUES (plan->>'name', plan);
$$;

-- Posts the step debit or credit, and returns the ID of its entry.
CREATE FUNCTION post(plan jsonb, step text, note text) RETURNS integer LANGUAGE sql AS $$
    UPDATE accounts SET balance = balance - (plan->'amount')::integer
        WHERE step = 'debit' AND id = (plan->'source')::integer;
    UPDATE accounts SET balance = balance + (plan->'amount')::integer
        WHERE step = 'credit' AND id = (plan->'target')::integer;
    UPDATE transfers SET step = post.step WHERE name = post.plan->>'name';
    INSERT INTO entries (transfer, step, note) VALUES (plan->>'name', step, note) RETURNING id;
$$;

CREATE FUNCTION note_overtaking() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT min(position) FROM transfers
        WHERE position > NEW.position AND plan->'transaction' <> NEW.plan->'transaction') IS NOT NULL THEN
        UPDATE transfers SET overtaken = true WHERE position = NEW.position;
    END IF;
    RETURN NULL;
END
$$;
CREATE CONSTRAINT TRIGGER note_overtaking AFTER INSERT ON transfers INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION note_overtaking();

-- While the harness holds the lock of a program, that program waits where a fault does most harm: a
-- teller inside the commit of a step, and a relay between a delivery and the deletion of its rows.
CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(2, hashtext(current_setting('application_name')));
    RETURN NULL;
END
$$;
CREATE CONSTRAINT TRIGGER trap AFTER INSERT ON entries INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION trap();
CREATE TRIGGER trap AFTER DELETE ON holdfast_outbox FOR EACH ROW EXECUTE FUNCTION trap();
