//! Keeps a copy of a cluster out of the original's archive. While the original is quiet, the copy's
//! log continues the archive as well as its own would. Only their addresses differ.
//!
//! So the archive has a text with the addresses that each data directory has known last. Its first
//! line is the start that has written it.

use std::io::{self, ErrorKind};

use super::audit::unless_lost;
use super::member::{LocalData, Location, LocationRecord};
use crate::archive::folder::LogFolder;
use crate::archive::names::{self, Note};

/// One member's record in the archive.
#[derive(Default)]
pub(super) struct AddressRecord {
    is_checked: bool,
    has_noted_fork: bool,
    /// The addresses that the archive is known to have.
    stored: Vec<String>,
}

fn path(folder: &LogFolder, directory: u64) -> String {
    names::in_log(folder.log, &format!("members/{directory:016x}"))
}

impl AddressRecord {
    /// Fails if the member runs on a copied directory.
    pub fn check(&mut self, folder: &LogFolder, local: &dyn LocalData) -> io::Result<()> {
        if self.is_checked {
            return Ok(());
        }
        let own = local.location();
        let path = path(folder, own.directory);
        let text = unless_lost(folder.store.read(&path))?.unwrap_or_default();
        let LocationRecord { number: boot, addresses: stored } = LocationRecord::parse(&text);
        if own.has_left(&stored) {
            // The two have parted before either had a record, so this one may be the original.
            if boot.is_some_and(|it| matches!(own.boots.binary_search(&it), Err(1..)))
                && !self.has_noted_fork
            {
                folder.put(&Note::Fork.path(folder.log), &[])?;
                self.has_noted_fork = true;
            }
            let reason = format!(
                "the cluster is at {}, so this node runs on a copied directory: choose another \
                 archive. If the cluster itself has moved, delete that object",
                stored.join(", ")
            );
            return Err(folder.error(ErrorKind::InvalidData, &path, &reason));
        }
        self.is_checked = true;
        self.stored = stored;
        Ok(())
    }

    /// Records the present addresses, if they have changed.
    pub fn update(&mut self, folder: &LogFolder, local: &dyn LocalData) -> io::Result<()> {
        let Location { directory, boots, addresses } = local.location();
        if addresses != self.stored {
            let text = LocationRecord::format(boots.last().copied().unwrap_or(0), &addresses);
            folder.put(&path(folder, directory), &[text.into()])?;
            self.stored = addresses;
        }
        Ok(())
    }

    /// Takes in that the archive may have lost the record.
    pub fn forget(&mut self) {
        self.stored.clear();
    }
}
