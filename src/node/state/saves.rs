//! The progress of SAVE and BGSAVE. A background thread writes the dump file, so the attempts are
//! numbered: a waiting client, LASTSAVE and INFO tell from the numbers which attempts have ended.

use nodesync_base::clock::wall_micros;

/// The attempts to write the dump file, numbered from 1. One runs at a time.
pub struct Saves {
    pub latest: i64,
    pub is_running: bool,
    /// The latest attempt that has got its snapshot.
    pub latest_snapshot: i64,
    pub latest_success: i64,
    /// The time of `latest_success` in seconds since 1970. As in Redis, it begins as the start
    /// time.
    pub saved_at: u64,
    /// The store's count of changes when the latest successful attempt began.
    pub changes: u64,
    /// The reason why the latest finished attempt has failed.
    pub error: Option<String>,
    /// The attempt after which the node stops, for SHUTDOWN SAVE.
    pub stops_after: Option<i64>,
}

impl Saves {
    pub fn new() -> Saves {
        let saved_at = wall_micros() / 1_000_000;
        Saves {
            latest: 0,
            is_running: false,
            latest_snapshot: 0,
            latest_success: 0,
            saved_at,
            changes: 0,
            error: None,
            stops_after: None,
        }
    }
}
