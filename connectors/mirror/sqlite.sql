-- The chain as tables. docs/guides/sql.md says what each column means.
CREATE TABLE IF NOT EXISTS mirror (
    one            integer PRIMARY KEY CHECK (one = 1),
    version        integer NOT NULL,
    chain_id       integer NOT NULL,
    genesis_hash   blob NOT NULL
);
CREATE TABLE IF NOT EXISTS blocks (
    number         integer PRIMARY KEY,
    hash           blob NOT NULL,
    parent_hash    blob NOT NULL,
    timestamp      text NOT NULL,
    proposer       blob NOT NULL,
    round          integer NOT NULL,
    seals          integer NOT NULL,
    transactions   integer NOT NULL,
    gas_used       integer NOT NULL,
    header         blob NOT NULL
);
CREATE TABLE IF NOT EXISTS transactions (
    block_number   integer NOT NULL,
    position       integer NOT NULL,
    hash           blob NOT NULL,
    sender         blob NOT NULL,
    recipient      blob NOT NULL,
    nonce          integer NOT NULL,
    value          text NOT NULL,
    succeeded      integer NOT NULL,
    gas_used       integer NOT NULL,
    gas_price      text NOT NULL,
    data_bytes     integer NOT NULL,
    PRIMARY KEY (block_number, position)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS elections (
    id             text PRIMARY KEY,
    title          text NOT NULL,
    options        text NOT NULL,
    kinds          integer NOT NULL,
    opens_at       text,
    closes_at      text,
    grace_s        integer NOT NULL,
    created_at     text NOT NULL,
    block_number   integer NOT NULL,
    cancelled_at   text,
    counts         text,
    description    text NOT NULL,
    credentials    text NOT NULL,
    has_roll       integer NOT NULL,
    revote         integer NOT NULL,
    quorum         text,
    definition     text NOT NULL,
    roll_weight    integer NOT NULL DEFAULT 0,
    roll_frozen    integer NOT NULL DEFAULT false,
    voters         integer,
    weight         integer,
    quorum_met     integer,
    sums           text
);
CREATE TABLE IF NOT EXISTS questions (
    election       text NOT NULL,
    question       integer NOT NULL,
    title          text NOT NULL,
    description    text NOT NULL,
    min_chosen     integer NOT NULL,
    max_chosen     integer NOT NULL,
    blank          integer NOT NULL,
    seats          integer NOT NULL,
    majority       text,
    type           text NOT NULL,
    method         text,
    working        text,
    blank_votes    integer,
    passed         integer,
    PRIMARY KEY (election, question)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS options (
    election       text NOT NULL,
    question       integer NOT NULL,
    option         integer NOT NULL,
    name           text NOT NULL,
    description    text NOT NULL,
    votes          integer,
    percentage     real,
    winner         integer,
    tied           integer,
    PRIMARY KEY (election, question, option)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS roll (
    election       text NOT NULL,
    voter          blob NOT NULL,
    weight         integer NOT NULL,
    block_number   integer NOT NULL,
    revoked_in     integer,
    PRIMARY KEY (election, voter)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS ballots (
    election       text NOT NULL,
    "index"        integer NOT NULL,
    block_number   integer NOT NULL,
    position       integer NOT NULL,
    nullifier      blob NOT NULL,
    record_id      blob NOT NULL,
    choice         integer,
    sealed         blob,
    answers        text,
    weight         integer NOT NULL,
    cast_at        integer NOT NULL,
    replaceable    integer NOT NULL,
    PRIMARY KEY (election, "index")
) WITHOUT ROWID;
-- The mirror itself needs this index, to find the ballot that a new one replaces.
CREATE INDEX IF NOT EXISTS ballots_replaceable ON ballots (election, nullifier) WHERE replaceable;
CREATE TABLE IF NOT EXISTS replaced_ballots (
    election       text NOT NULL,
    "index"        integer NOT NULL,
    block_number   integer NOT NULL,
    position       integer NOT NULL,
    nullifier      blob NOT NULL,
    record_id      blob NOT NULL,
    choice         integer,
    sealed         blob,
    answers        text,
    weight         integer NOT NULL,
    cast_at        integer NOT NULL,
    replaceable    integer NOT NULL,
    replaced_by    integer NOT NULL,
    PRIMARY KEY (election, "index")
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS anchors (
    id             text NOT NULL,
    batch_id       text,
    merkle_root    text NOT NULL,
    product_count  NOT NULL,
    status         text NOT NULL DEFAULT 'completed',
    transaction_id text NOT NULL,
    block_number   integer NOT NULL,
    gas_used       integer NOT NULL,
    gas_price_gwei real NOT NULL,
    network        text NOT NULL,
    error          text,
    retry_count    integer NOT NULL DEFAULT 0,
    created_at     text NOT NULL,
    updated_at     text NOT NULL,
    anchored_at    text NOT NULL,
    "index"        integer PRIMARY KEY,
    batch          blob NOT NULL,
    algorithm      text NOT NULL
);

CREATE TABLE IF NOT EXISTS publications (
    network        text NOT NULL,
    height         integer NOT NULL,
    transaction_id text NOT NULL,
    block_number   integer NOT NULL,
    gas_used       integer NOT NULL,
    gas_price_gwei real NOT NULL,
    published_at   text NOT NULL,
    PRIMARY KEY (height, network)
) WITHOUT ROWID;

CREATE VIEW IF NOT EXISTS published_anchors AS
SELECT a.id, a.batch_id, a.merkle_root, a.product_count,
       CASE WHEN p.height IS NULL THEN 'processing' ELSE 'completed' END AS status,
       p.transaction_id, p.block_number, p.gas_used, p.gas_price_gwei, p.network, a.error, a.retry_count,
       a.created_at, coalesce(p.published_at, a.updated_at) AS updated_at, p.published_at AS anchored_at
FROM anchors a
LEFT JOIN publications p ON (p.height, p.network) =
    (SELECT height, network FROM publications WHERE height >= a.block_number ORDER BY height, network LIMIT 1);

CREATE VIEW IF NOT EXISTS results AS
SELECT e.id AS election, e.title, o.option, o.name, o.votes
FROM elections e JOIN options o ON o.election = e.id AND o.question = 0;

CREATE VIEW IF NOT EXISTS proposers AS
SELECT '0x' || lower(hex(proposer)) AS validator, count(*) AS blocks, sum(round > 0) AS after_a_change_of_round,
       sum(transactions) AS transactions, max(timestamp) AS last_block_at
FROM blocks GROUP BY proposer;

CREATE VIEW IF NOT EXISTS blocks_by_minute AS
SELECT strftime('%Y-%m-%d %H:%M:00', timestamp) AS minute, count(*) AS blocks, sum(transactions) AS transactions
FROM blocks GROUP BY 1;
