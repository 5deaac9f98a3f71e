//! Finds the newest head of a log, and writes the next one.
//!
//! Some stores allow only one write a second to a name, and others keep each version of it. So each
//! head has the next number. A member asks for that name, because a listing costs as much as a PUT.

use std::io::{self, ErrorKind};

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Payload};

use super::audit::unless_lost;
use super::member::{LocalData, Schedule};
use crate::archive::folder::LogFolder;
use crate::archive::format::{Head, StoredHead, entry_time};
use crate::archive::objects::is_refusal;

/// The rounds between two listings, which find lost and overwritten heads.
pub(super) const LIST_ROUNDS: u32 = 60;

/// A member that is more heads behind lists them instead.
const FOLLOWED_MAX: usize = 4;

/// One member's place among the heads.
#[derive(Default)]
pub(super) struct HeadCursor {
    /// The newest head, unless it is missing or damaged. An audit then finds any gap.
    pub stored: Option<StoredHead>,
    number: u64,
    next_listing: Now,
}

impl HeadCursor {
    /// Goes to the newest head.
    pub fn advance(&mut self, folder: &LogFolder, schedule: &Schedule, now: Now) -> io::Result<()> {
        let is_listing_due = now >= self.next_listing || self.stored.is_none();
        if !is_listing_due && self.number > 0 && self.follow(folder)? {
            return Ok(());
        }
        // This fails if the whole directory or bucket is missing.
        if is_listing_due || self.is_numbered(folder) {
            self.number = match folder.newest_head(self.number)? {
                None if self.number > 0 => folder.newest_head(0)?.unwrap_or(0),
                newest => newest.unwrap_or(0),
            };
            self.next_listing = now + LIST_ROUNDS * schedule.round;
        }
        self.stored = None;
        self.stored = unless_lost(folder.head_at(self.number))?;
        Ok(())
    }

    /// Reads the next heads. True if it has come to their end.
    fn follow(&mut self, folder: &LogFolder) -> io::Result<bool> {
        // No further head would replace a lost one soon.
        if self.stored.is_some_and(|it| it.is_idle)
            && unless_lost(folder.head_at(self.number))?.is_none()
        {
            return Ok(false);
        }
        for _ in 0..FOLLOWED_MAX {
            match folder.head_at(self.number + 1) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
                Err(error) if error.kind() == ErrorKind::InvalidData => break,
                next => (self.stored, self.number) = (Some(next?), self.number + 1),
            }
        }
        Ok(false)
    }

    /// Makes the next call of [`HeadCursor::advance`] list the heads.
    pub fn distrust(&mut self) {
        self.next_listing = Now(0);
    }

    /// True from feature level 10 on. A member that replays its log may learn that from the heads.
    pub fn is_numbered(&self, folder: &LogFolder) -> bool {
        self.number > 0 || folder.level.rules().has_numbered_heads
    }

    /// Writes the next head. Returns the one that the archive has now.
    pub fn put(&mut self, folder: &LogFolder, head: Head, is_idle: bool) -> io::Result<Head> {
        let number = self.number + u64::from(self.is_numbered(folder));
        let own = StoredHead { head, number, is_idle: is_idle && number > 0 };
        let stored = match folder.put_head(&own) {
            // Another member has taken this number, and a retention lock keeps its head.
            Err(error) if is_refusal(&error) && number > 0 => {
                unless_lost(folder.head_at(number))?.ok_or(error)?
            }
            written => written.map(|()| own)?,
        };
        (self.stored, self.number) = (Some(stored), number);
        Ok(stored.head)
    }
}

/// True if the head ends with another entry than the member has committed there. `None` if the
/// member cannot compare them.
pub(super) fn is_foreign(head: &Head, local: &mut dyn LocalData) -> Option<bool> {
    let archived = head.fingerprint?;
    Some(fingerprint(local.read_committed(head.last, 1)?.first()?) != archived)
}

/// Two clusters that go on from copies of one log can reach equal terms, but hardly at equal times.
pub(super) fn fingerprint(entry: &Entry) -> u64 {
    let time = match entry.payload {
        Payload::Checkpoint { floor, .. } => floor.time(),
        _ => entry_time(entry).unwrap_or_default(),
    };
    entry.term.rotate_right(16) ^ time.0
}
