//! Finds out by listings whether the latest archived state can be restored. So a lost object is
//! mended like the gap of an outage. Only `nodesync archive verify` reads all content.

use std::io::{self, ErrorKind};

use nodesync_base::types::Index;

use crate::archive::folder::LogFolder;
use crate::archive::format::{ArchivedFile, Head};
use crate::archive::names::{PIECES, PieceName, SnapshotName};

/// The result of an audit.
#[derive(Default)]
pub(super) struct Audit {
    /// The archive has all entries after this index. It is not before the newest snapshot.
    pub entries_after: Index,
    /// The whole files of the newest snapshot.
    pub files: Vec<ArchivedFile>,
    /// The loss that keeps the latest state from being restored, in words.
    pub loss: Option<String>,
}

/// Audits the `newest` snapshot and the entries from there to a `head` that was read before.
pub(super) fn audit(
    folder: &LogFolder,
    newest: Option<SnapshotName>,
    head: &Head,
) -> io::Result<Audit> {
    let mut audit = match newest {
        Some(name) => audit_snapshot(folder, &name)?,
        None => Audit::default(),
    };
    let base = newest.map_or(0, |name| name.index);
    let (entries, mut after) = (folder.list_entries(base)?, head.last);
    for name in entries.iter().rev() {
        if (name.first..=name.last).contains(&after) {
            after = name.first - 1;
        }
    }
    audit.entries_after = after.max(base);
    let has_earlier = newest.is_some() || entries.first().is_some_and(|name| name.last < after);
    // An archive that is turned on later begins in the middle of the log, which is no loss.
    if after > base && (has_earlier || after > head.after) {
        audit.loss = Some(format!("entries up to {after} are missing"));
    }
    Ok(audit)
}

/// Checks that the pieces of a snapshot are there, and have their lengths.
pub(super) fn audit_snapshot(folder: &LogFolder, name: &SnapshotName) -> io::Result<Audit> {
    let lost = |path: &str| Some(format!("{} is missing or damaged", folder.store.locate(path)));
    let Some(mut list) = unless_lost(folder.file_list(name))? else {
        return Ok(Audit { loss: lost(&name.path(folder.log)), ..Audit::default() });
    };
    let oldest = list.pieces().map(|piece| piece.index).min().unwrap_or(0);
    let stored = folder.list(PIECES, oldest..name.index + 1)?;
    let is_lost = |piece: &&PieceName| {
        let path = piece.path(folder.log);
        !stored
            .binary_search_by(|it| it.name.cmp(&path))
            .is_ok_and(|at| stored[at].len == piece.len)
    };
    let loss = list.pieces().find(is_lost).and_then(|piece| lost(&piece.path(folder.log)));
    if loss.is_some() {
        list.files.retain(|file| !file.pieces.iter().any(|piece| is_lost(&piece)));
    }
    Ok(Audit { files: list.files, loss, ..Audit::default() })
}

/// The result of a read; `None` if the object is missing or damaged.
pub fn unless_lost<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => {
            Ok(None)
        }
        read => read.map(Some),
    }
}
