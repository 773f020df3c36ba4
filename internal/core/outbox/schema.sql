-- Submits and signals that the relay has yet to deliver. Set job_id, payload, and either signal, or
-- kind and options.
CREATE TABLE IF NOT EXISTS holdfast_outbox (
    seq        {sequence},
    job_id     text NOT NULL DEFAULT ({uuid}),
    kind       text,
    signal     text,
    options    text NOT NULL DEFAULT '{}',
    created_at {time} NOT NULL DEFAULT ({now}),
    -- Tells apart rows that got the same seq, as after a restore.
    nonce      bigint NOT NULL DEFAULT ({random}),
    delayed    boolean NOT NULL DEFAULT false,
    -- Comes last, because SQLite reads through a value to reach the columns after it.
    payload    text NOT NULL DEFAULT 'null',
    CONSTRAINT either_kind_or_signal CHECK ((kind IS NULL) <> (signal IS NULL)),
    CONSTRAINT job_id_has_1_to_512_bytes CHECK ({bytes job_id} BETWEEN 1 AND 512),
    CONSTRAINT kind_has_1_to_4096_bytes CHECK ({bytes kind} BETWEEN 1 AND 4096),
    CONSTRAINT signal_has_1_to_512_bytes CHECK ({bytes signal} BETWEEN 1 AND 512),
    CONSTRAINT payload_is_json_up_to_64_mib CHECK ({bytes payload} <= 67108864 AND {json payload} IS NOT NULL),
    CONSTRAINT options_is_json_object_up_to_64_kib CHECK ({bytes options} <= 65536 AND {json options} = 'object')
){vacuum};
CREATE INDEX IF NOT EXISTS holdfast_outbox_ready ON holdfast_outbox (seq) WHERE NOT delayed;
CREATE INDEX IF NOT EXISTS holdfast_outbox_job_id ON holdfast_outbox (job_id);

-- Rows that the cluster has rejected. They stay until you delete them.
CREATE TABLE IF NOT EXISTS holdfast_outbox_rejected (
    seq           bigint NOT NULL,
    job_id        text NOT NULL,
    kind          text,
    signal        text,
    options       text NOT NULL,
    created_at    {time} NOT NULL,
    nonce         bigint NOT NULL,
    rejected_at   {time} NOT NULL DEFAULT ({now}),
    error_code    text NOT NULL,
    error_message text NOT NULL,
    -- A later submit with this job ID was accepted.
    superseded    boolean NOT NULL DEFAULT false,
    payload       text NOT NULL,
    PRIMARY KEY (seq, nonce)
);
CREATE INDEX IF NOT EXISTS holdfast_outbox_rejected_job_id ON holdfast_outbox_rejected (job_id);

-- The relay writes its only row.
CREATE TABLE IF NOT EXISTS holdfast_outbox_state (
    id             integer PRIMARY KEY CHECK (id = 1),
    schema_version integer NOT NULL,
    database_id    text NOT NULL,
    cluster_id     text NOT NULL,
    outbox         text NOT NULL,
    fencing_token  bigint NOT NULL
);

-- The results of SQL steps, by idempotency key. The relay deletes them some time after settled_at.
CREATE TABLE IF NOT EXISTS holdfast_steps (
    key         text PRIMARY KEY,
    job_id      text NOT NULL,
    path        text NOT NULL,
    result      text,
    hints       text,
    -- A restored cluster takes the result only if the job has had the same input, signals and answers.
    cluster_id  text,
    fingerprint text,
    created_at  {time} NOT NULL DEFAULT ({now}),
    settled_at  {time}
);
CREATE INDEX IF NOT EXISTS holdfast_steps_settled_at ON holdfast_steps (settled_at, key);
