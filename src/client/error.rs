//! [`ClientError`]: the errors of a client, and what each error reply means.

/// The result of a call of a [`Client`](super::Client).
pub type Result<T> = std::result::Result<T, ClientError>;

/// The reason why a call of a [`Client`](super::Client) has failed, and whether it may be done.
///
/// ```no_run
/// use nodesync::client::{Client, ClientError};
///
/// let client = Client::connect("127.0.0.1:5000")?;
/// match client.incr_by("visits", 1) {
///     Ok(visits) => println!("{visits} visits"),
///     Err(error) if error.may_be_done() => println!("perhaps counted: {error}"),
///     Err(error) => println!("not counted: {error}"),
/// }
/// # Ok::<(), ClientError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// **Not done**: no node has served the command in time. Try again later.
    #[error("not done, no node has served it in time: {0}")]
    Unavailable(String),

    /// **Perhaps done**: the node or the leader failed before it replied.
    ///
    /// Read the key to find out. Where a repetition does no harm, use
    /// [`Client::idempotent`](super::Client::idempotent). Reads never return this error.
    #[error("it may or may not be done: {0}")]
    Unknown(String),

    /// **Not done**, and a repetition would be refused too: a wrong type, a missing right, no
    /// memory. The first word of the text is the kind of the error, as in Redis.
    #[error("refused: {0}")]
    Refused(String),

    /// **Not done**: during each attempt of a transaction, another client has changed its keys.
    #[error("not done, a watched key has changed during each of {attempts} attempts")]
    Conflict {
        /// The number of times that the closure has run.
        attempts: u32,
    },

    /// The nodes no longer keep all changes since the given position. Copy all keys, and follow the
    /// changes from there.
    #[error("changes are kept from position {oldest} on: begin with a complete copy")]
    Compacted {
        /// The earliest position from which changes can be followed.
        oldest: u64,
    },

    /// **Done**, but the reply does not have the type that the caller wants. In a transaction: one
    /// command has failed, and the others are done.
    #[error("done, but the reply is {0}")]
    Unexpected(String),

    /// **Not connected**: a wrong address, or a file that is not a certificate.
    #[error("{0}")]
    Settings(String),
}

impl ClientError {
    /// True if the command may have changed something.
    pub fn may_be_done(&self) -> bool {
        matches!(self, ClientError::Unknown(_) | ClientError::Unexpected(_))
    }

    /// True if another attempt may succeed.
    pub(super) fn is_passing(&self) -> bool {
        matches!(self, ClientError::Unavailable(_) | ClientError::Unknown(_))
    }

    /// The same failure of a read: even with a lost reply, nothing has changed.
    pub(super) fn of_read(self) -> ClientError {
        match self {
            ClientError::Unknown(text) => ClientError::Unavailable(text),
            other => other,
        }
    }

    /// The meaning of an error reply. Its first word is a contract: see
    /// `docs/reference/troubleshooting.md`.
    pub(super) fn from_reply(text: &str) -> ClientError {
        let (kind, rest) = text.split_once(' ').unwrap_or((text, ""));
        if rest.starts_with("max number of clients reached") {
            return ClientError::Unavailable(text.into());
        }
        match kind {
            "CLUSTERDOWN" | "TRYAGAIN" | "LOADING" | "MISCONF" => {
                ClientError::Unavailable(text.into())
            }
            "UNKNOWN" => ClientError::Unknown(text.into()),
            "COMPACTED" => match rest.parse() {
                Ok(oldest) => ClientError::Compacted { oldest },
                Err(_) => ClientError::Refused(text.into()),
            },
            // Also `OOM`: a repeated write frees no memory.
            _ => ClientError::Refused(text.into()),
        }
    }
}
