//! The kinds of work that reserve working memory.

/// The kind of work that holds a reservation. `INFO memory` shows the bytes of each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consumer {
    /// A long request of a client, until it is answered. Or a peer's copy of one, as it arrives.
    Request,
    /// A reply that is a copy, or that keeps a replaced value, until its client has read it.
    #[default]
    Reply,
    /// A read that computes, such as `ZUNION`.
    Read,
    /// The names that `KEYS` or `SCAN` has found.
    Listing,
    /// The copies that a write makes, such as the decoded payload of `RESTORE`.
    Write,
    /// Cold values that a request loads.
    Load,
    /// A running script.
    Script,
    /// A transaction across groups.
    Transaction,
    /// A call between groups, or its response.
    Call,
    /// A query of search or of time series.
    Query,
    /// Documents on their way into an index.
    Index,
    /// A backup or an export.
    Backup,
}

impl Consumer {
    /// All consumers, in the order of their declaration.
    pub const ALL: [Consumer; 12] = [
        Consumer::Request,
        Consumer::Reply,
        Consumer::Read,
        Consumer::Listing,
        Consumer::Write,
        Consumer::Load,
        Consumer::Script,
        Consumer::Transaction,
        Consumer::Call,
        Consumer::Query,
        Consumer::Index,
        Consumer::Backup,
    ];

    /// Its name in `INFO` and in errors.
    pub fn name(self) -> &'static str {
        match self {
            Consumer::Request => "requests",
            Consumer::Reply => "replies",
            Consumer::Read => "reads",
            Consumer::Listing => "listings",
            Consumer::Write => "writes",
            Consumer::Load => "loads",
            Consumer::Script => "scripts",
            Consumer::Transaction => "transactions",
            Consumer::Call => "calls",
            Consumer::Query => "queries",
            Consumer::Index => "indexes",
            Consumer::Backup => "backups",
        }
    }
}
