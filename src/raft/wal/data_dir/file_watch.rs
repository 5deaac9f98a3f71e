//! Notices that somebody removes or replaces the directory of a running node.
//!
//! A removed file lives on as long as it is open: writes and syncs succeed, and nothing of them is
//! left after the process. Without a look at the names the node would go on acknowledging writes
//! until it needs its next segment.

use std::fs;
use std::path::{Path, PathBuf};

use super::read_identity;

/// Watches one directory, for the process that uses it.
#[derive(Debug)]
pub struct FileWatch {
    dir: PathBuf,
    boot: u64,
}

impl FileWatch {
    /// Watches `dir`, whose identity has the boot number `boot`.
    pub fn new(dir: &Path, boot: u64) -> FileWatch {
        FileWatch { dir: dir.to_owned(), boot }
    }

    /// Tells in words what has been removed or replaced; `None` if all is in place, or if the
    /// system does not answer.
    pub fn lost(&self) -> Option<String> {
        let what = match read_identity(&self.dir) {
            Ok(None) => "its identity was removed",
            Ok(Some(found)) if found.boot != self.boot => "another directory has taken its place",
            Ok(Some(_)) => return None,
            // Too many open files, or a failing disk: the threads that use the files report it.
            Err(_) => return None,
        };
        let dir = self.dir.display();
        Some(format!(
            "{dir}: {what} while the node was running. Move away what is left of the directory and \
             start the node with an empty one, so that it learns from its peers"
        ))
    }

    /// The size of all files in the directory, in bytes; 0 if the system does not answer.
    pub fn bytes(&self) -> u64 {
        let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::NodeId;

    use super::*;
    use crate::wal::{DataDir, Identity};

    fn identity() -> Identity {
        Identity { cluster: "c".into(), members: vec![NodeId(1)], node: NodeId(1) }
    }

    #[test]
    fn a_removed_or_replaced_directory_is_noticed() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("a");
        let data_dir = DataDir::open(&dir, &identity(), 1).unwrap();
        data_dir.claim().unwrap();
        let watch = FileWatch::new(&dir, data_dir.boot());

        assert_eq!(watch.lost(), None);
        let before = watch.bytes();
        fs::write(dir.join("file"), b"12345").unwrap();
        assert_eq!(watch.bytes(), before + 5);

        fs::rename(&dir, scratch.path().join("b")).unwrap();
        assert!(watch.lost().unwrap().contains("identity was removed"));
        let other = DataDir::open(&dir, &identity(), 5_000).unwrap();
        other.claim().unwrap();
        assert!(watch.lost().unwrap().contains("taken its place"));
    }
}
