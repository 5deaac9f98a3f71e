//! The progress of SAVE and BGSAVE, which write the dump file on a thread of the pool.
//!
//! A client's loop must not wait for that thread. So each attempt gets a number, counted from 1,
//! and the client polls for the outcome of its number. One attempt runs at a time.

use nodesync_base::clock::wall_micros;
use parking_lot::Mutex;

/// The attempts to write the dump file. No other lock is taken under this one.
pub struct Saves(Mutex<Attempts>);

#[derive(Default)]
struct Attempts {
    latest: i64,
    /// The latest attempt that has got its snapshot.
    latest_snapshot: i64,
    latest_success: i64,
    /// The attempt of SHUTDOWN SAVE.
    stops_after: Option<i64>,
    status: SaveStatus,
}

/// The state of the dump file, as INFO and LASTSAVE report it.
#[derive(Clone, Default)]
pub struct SaveStatus {
    pub is_running: bool,
    /// The time of the latest success in seconds since 1970. As in Redis, it is at first the start.
    pub saved_at: u64,
    /// The store's count of changes when the latest successful attempt began.
    pub changes: u64,
    /// The reason why the latest finished attempt has failed.
    pub error: Option<String>,
}

/// The answer to a request for a new attempt.
pub enum SaveStart {
    /// The attempt of this number has begun. The caller must run it.
    Begun(i64),
    /// The attempt of this number follows the one that runs.
    Queued(i64),
    /// Another attempt runs.
    Refused,
}

/// The step that follows a finished attempt.
pub enum AfterSave {
    Nothing,
    /// SHUTDOWN SAVE has queued another attempt.
    SaveAgain,
    /// The finished attempt was that of SHUTDOWN SAVE.
    Stop,
}

impl Saves {
    pub fn new() -> Saves {
        let status = SaveStatus { saved_at: wall_micros() / 1_000_000, ..SaveStatus::default() };
        Saves(Mutex::new(Attempts { status, ..Attempts::default() }))
    }

    /// Asks for a new attempt. `stops` is true for SHUTDOWN SAVE.
    pub fn begin(&self, stops: bool) -> SaveStart {
        let mut attempts = self.0.lock();
        let number = attempts.latest + 1;
        if stops {
            attempts.stops_after = Some(number);
        }
        if attempts.status.is_running {
            // The running attempt lacks the latest writes, so SHUTDOWN SAVE needs the next one.
            return if stops { SaveStart::Queued(number) } else { SaveStart::Refused };
        }
        (attempts.latest, attempts.status.is_running) = (number, true);
        SaveStart::Begun(number)
    }

    /// Records that the running attempt has got its snapshot.
    pub fn note_snapshot(&self) {
        let mut attempts = self.0.lock();
        attempts.latest_snapshot = attempts.latest;
    }

    /// Ends the running attempt, with the store's count of changes at its beginning or its error.
    pub fn finish(&self, changes: Result<u64, String>) -> AfterSave {
        let attempts = &mut *self.0.lock();
        let status = &mut attempts.status;
        if let Ok(changes) = changes {
            (attempts.latest_success, status.changes) = (attempts.latest, changes);
            status.saved_at = wall_micros() / 1_000_000;
        }
        (status.is_running, status.error) = (false, changes.err());
        match attempts.stops_after {
            Some(last) if last > attempts.latest => AfterSave::SaveAgain,
            // Also after a failure: unlike Redis, the node loses nothing by stopping.
            Some(_) => AfterSave::Stop,
            None => AfterSave::Nothing,
        }
    }

    /// How far the attempt of this number has come.
    pub fn progress(&self, number: i64) -> SaveProgress {
        let attempts = self.0.lock();
        let has_ended = attempts.latest >= number + i64::from(attempts.status.is_running);
        let outcome = match &attempts.status.error {
            _ if attempts.latest_success >= number => Some(Ok(())),
            Some(error) if has_ended => Some(Err(error.clone())),
            _ => None,
        };
        SaveProgress { has_snapshot: attempts.latest_snapshot >= number, outcome }
    }

    /// The state of the dump file.
    pub fn status(&self) -> SaveStatus {
        self.0.lock().status.clone()
    }
}

/// How far one attempt has come.
pub struct SaveProgress {
    /// True once the attempt has its snapshot, so that later writes are not in the file.
    pub has_snapshot: bool,
    /// `None` until the attempt has ended.
    pub outcome: Option<Result<(), String>>,
}
