-- A released migration never changes. The words in braces stand for what differs between databases.

CREATE TABLE archive_state (
    schema_version bigint NOT NULL,
    archive_id     text NOT NULL,
    cluster_id     text NOT NULL,
    history        bigint NOT NULL,
    position       bigint NOT NULL
);

CREATE UNIQUE INDEX archive_state_has_one_row ON archive_state ((schema_version > 0));

CREATE TABLE archive_ranges (
    history           bigint NOT NULL,
    first_position    bigint NOT NULL,
    last_position     bigint NOT NULL,
    previous_history  bigint NOT NULL,
    previous_position bigint NOT NULL,
    cluster_id        text NOT NULL,
    created_at        {time} NOT NULL,
    gap               boolean NOT NULL,
    PRIMARY KEY (history, first_position)
);

CREATE TABLE jobs (
    job_id          text NOT NULL,
    generation      bigint NOT NULL,
    revision        bigint NOT NULL,
    finished_at     {time} NOT NULL,
    kind            text NOT NULL,
    state           text NOT NULL,
    created_at      {time} NOT NULL,
    started_at      {time},
    attempts        bigint NOT NULL,
    failed_attempts bigint NOT NULL,
    priority        bigint NOT NULL,
    labels          {jsonb} NOT NULL,
    parent_id       text,
    input           {json},
    result          {json},
    error_code      text,
    error_message   text,
    details         {json},
    history         bigint NOT NULL,
    position        bigint NOT NULL,
    lost            boolean NOT NULL DEFAULT false,
    original        text,
    PRIMARY KEY (job_id, generation, revision, finished_at)
){partitioned};

CREATE INDEX jobs_by_finished_at ON jobs (finished_at);

CREATE INDEX jobs_by_position ON jobs (position);

CREATE INDEX jobs_by_parent ON jobs (parent_id) WHERE parent_id IS NOT NULL;

CREATE TABLE steps (
    job_id        text NOT NULL,
    generation    bigint NOT NULL,
    revision      bigint NOT NULL,
    finished_at   {time} NOT NULL,
    sequence      bigint NOT NULL,
    recorded_at   {time} NOT NULL,
    type          text NOT NULL,
    name          text,
    value         {json},
    duration_ms   bigint,
    attempts      bigint,
    error_code    text,
    error_message text,
    due_at        {time},
    question      bigint,
    child_id      text,
    original      text,
    PRIMARY KEY (job_id, generation, revision, sequence, finished_at)
){partitioned};

CREATE TABLE failures (
    job_id        text NOT NULL,
    generation    bigint NOT NULL,
    revision      bigint NOT NULL,
    finished_at   {time} NOT NULL,
    sequence      bigint NOT NULL,
    started_at    {time} NOT NULL,
    failed_at     {time} NOT NULL,
    worker        text,
    error_code    text,
    error_message text,
    original      text,
    PRIMARY KEY (job_id, generation, revision, sequence, finished_at)
){partitioned};

CREATE TABLE events (
    job_id      text NOT NULL,
    generation  bigint NOT NULL,
    revision    bigint NOT NULL,
    finished_at {time} NOT NULL,
    sequence    bigint NOT NULL,
    recorded_at {time} NOT NULL,
    type        text NOT NULL,
    replay_key  text,
    payload     {json},
    original    text,
    PRIMARY KEY (job_id, generation, revision, sequence, finished_at)
){partitioned};
