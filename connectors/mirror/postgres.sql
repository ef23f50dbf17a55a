-- The chain as tables, in the schema `psephos`. docs/guides/sql.md says what each column means.
CREATE TABLE mirror (
    one            boolean PRIMARY KEY DEFAULT true CHECK (one),
    version        int NOT NULL,
    chain_id       bigint NOT NULL,
    genesis_hash   bytea NOT NULL
);
CREATE TABLE blocks (
    number         bigint PRIMARY KEY,
    hash           bytea NOT NULL,
    parent_hash    bytea NOT NULL,
    timestamp      timestamptz NOT NULL,
    proposer       bytea NOT NULL,
    round          bigint NOT NULL,
    seals          int NOT NULL,
    transactions   int NOT NULL,
    gas_used       bigint NOT NULL,
    header         bytea NOT NULL
);
CREATE TABLE transactions (
    block_number   bigint NOT NULL,
    position       int NOT NULL,
    hash           bytea NOT NULL,
    sender         bytea NOT NULL,
    recipient      bytea NOT NULL,
    nonce          bigint NOT NULL,
    value          numeric NOT NULL,
    succeeded      boolean NOT NULL,
    gas_used       bigint NOT NULL,
    gas_price      numeric NOT NULL,
    data_bytes     int NOT NULL,
    PRIMARY KEY (block_number, position)
);
CREATE TABLE elections (
    id             numeric PRIMARY KEY,
    title          text NOT NULL,
    options        text[] NOT NULL,
    kinds          int NOT NULL,
    opens_at       timestamptz,
    closes_at      timestamptz,
    grace_s        bigint NOT NULL,
    created_at     timestamptz NOT NULL,
    block_number   bigint NOT NULL,
    cancelled_at   timestamptz,
    counts         bigint[],
    description    text NOT NULL,
    credentials    text NOT NULL,
    has_roll       boolean NOT NULL,
    revote         boolean NOT NULL,
    quorum         text,
    definition     text NOT NULL,
    roll_weight    bigint NOT NULL DEFAULT 0,
    roll_frozen    boolean NOT NULL DEFAULT false,
    voters         bigint,
    weight         bigint,
    quorum_met     boolean,
    sums           text
);
CREATE TABLE questions (
    election       numeric NOT NULL,
    question       int NOT NULL,
    title          text NOT NULL,
    description    text NOT NULL,
    min_chosen     int NOT NULL,
    max_chosen     int NOT NULL,
    blank          boolean NOT NULL,
    seats          int NOT NULL,
    majority       text,
    type           text NOT NULL,
    method         text,
    working        text,
    blank_votes    bigint,
    passed         boolean,
    PRIMARY KEY (election, question)
);
CREATE TABLE options (
    election       numeric NOT NULL,
    question       int NOT NULL,
    option         bigint NOT NULL,
    name           text NOT NULL,
    description    text NOT NULL,
    votes          bigint,
    percentage     double precision,
    winner         boolean,
    tied           boolean,
    PRIMARY KEY (election, question, option)
);
CREATE TABLE roll (
    election       numeric NOT NULL,
    voter          bytea NOT NULL,
    weight         bigint NOT NULL,
    block_number   bigint NOT NULL,
    revoked_in     bigint,
    PRIMARY KEY (election, voter)
);
CREATE TABLE ballots (
    election       numeric NOT NULL,
    index          bigint NOT NULL,
    block_number   bigint NOT NULL,
    position       int NOT NULL,
    nullifier      bytea NOT NULL,
    record_id      bytea NOT NULL,
    choice         smallint,
    sealed         bytea,
    answers        text,
    weight         bigint NOT NULL,
    cast_at        bigint NOT NULL,
    replaceable    boolean NOT NULL,
    PRIMARY KEY (election, index)
);
-- The mirror itself needs this index, to find the ballot that a new one replaces.
CREATE INDEX ballots_replaceable ON ballots (election, nullifier) WHERE replaceable;
CREATE TABLE replaced_ballots (
    election       numeric NOT NULL,
    index          bigint NOT NULL,
    block_number   bigint NOT NULL,
    position       int NOT NULL,
    nullifier      bytea NOT NULL,
    record_id      bytea NOT NULL,
    choice         smallint,
    sealed         bytea,
    answers        text,
    weight         bigint NOT NULL,
    cast_at        bigint NOT NULL,
    replaceable    boolean NOT NULL,
    replaced_by    bigint NOT NULL,
    PRIMARY KEY (election, index)
);
CREATE TABLE anchors (
    id             uuid NOT NULL,
    batch_id       uuid,
    merkle_root    varchar(64) NOT NULL,
    product_count  numeric NOT NULL,
    status         varchar(20) NOT NULL DEFAULT 'completed',
    transaction_id varchar(66) NOT NULL,
    block_number   bigint NOT NULL,
    gas_used       bigint NOT NULL,
    gas_price_gwei numeric NOT NULL,
    network        varchar(50) NOT NULL,
    error          text,
    retry_count    int NOT NULL DEFAULT 0,
    created_at     timestamptz NOT NULL,
    updated_at     timestamptz NOT NULL,
    anchored_at    timestamptz NOT NULL,
    index          bigint PRIMARY KEY,
    batch          bytea NOT NULL,
    algorithm      text NOT NULL
);

CREATE TABLE publications (
    network        varchar(50) NOT NULL,
    height         bigint NOT NULL,
    transaction_id varchar(66) NOT NULL,
    block_number   bigint NOT NULL,
    gas_used       bigint NOT NULL,
    gas_price_gwei numeric NOT NULL,
    published_at   timestamptz NOT NULL,
    PRIMARY KEY (height, network)
);

CREATE VIEW published_anchors AS
SELECT a.id, a.batch_id, a.merkle_root, a.product_count,
       (CASE WHEN p.height IS NULL THEN 'processing' ELSE 'completed' END)::varchar(20) AS status,
       p.transaction_id, p.block_number, p.gas_used, p.gas_price_gwei, p.network, a.error, a.retry_count,
       a.created_at, coalesce(p.published_at, a.updated_at) AS updated_at, p.published_at AS anchored_at
FROM anchors a
LEFT JOIN LATERAL (
    SELECT * FROM publications WHERE height >= a.block_number ORDER BY height, network LIMIT 1
) p ON true;

CREATE VIEW results AS
SELECT e.id AS election, e.title, o.option, o.name, o.votes
FROM elections e JOIN options o ON o.election = e.id AND o.question = 0;

CREATE VIEW proposers AS
SELECT '0x' || encode(proposer, 'hex') AS validator, count(*) AS blocks,
       count(*) FILTER (WHERE round > 0) AS after_a_change_of_round,
       sum(transactions) AS transactions, max(timestamp) AS last_block_at
FROM blocks GROUP BY proposer;

CREATE VIEW blocks_by_minute AS
SELECT date_trunc('minute', timestamp) AS minute, count(*) AS blocks, sum(transactions) AS transactions
FROM blocks GROUP BY 1;
