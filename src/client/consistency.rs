//! [`Consistency`]: strong or eventual.

/// The guarantee of reads and writes, chosen by [`Client::with`](super::Client::with).
///
/// ```no_run
/// use nodesync::client::{Client, Consistency};
///
/// let client = Client::connect("127.0.0.1:5000")?;
/// let eventual = client.with(Consistency::Eventual);
/// eventual.incr_by("views", 1)?;
/// # Ok::<(), nodesync::client::ClientError>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// An acknowledged write is on the disks of a majority, and every later read sees it.
    #[default]
    Strong,
    /// One node answers alone, even without a majority. The nodes agree later.
    Eventual,
}

impl Consistency {
    pub(super) fn name(self) -> &'static str {
        match self {
            Consistency::Strong => "strong",
            Consistency::Eventual => "eventual",
        }
    }
}
