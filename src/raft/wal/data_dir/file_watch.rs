//! Notices that somebody removes or replaces the files of a running node.
//!
//! A removed file lives on as long as it is open: writes and syncs succeed, and nothing of them is
//! left after the process. Without a look at the names the node would go on acknowledging writes
//! until it needs its next segment.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::read_identity;
use crate::wal::segment::{self, FileKind};

/// Watches one directory, for the process that uses it.
#[derive(Debug)]
pub struct FileWatch {
    dir: PathBuf,
    boot: u64,
    /// The highest number of a segment that was there; 0 if there was none.
    newest: u64,
}

impl FileWatch {
    /// Watches `dir`, whose identity has the boot number `boot`.
    pub fn new(dir: &Path, boot: u64) -> FileWatch {
        FileWatch { dir: dir.to_owned(), boot, newest: 0 }
    }

    /// Tells in words what has been removed or replaced; `None` if all is in place, or if the
    /// system does not answer.
    pub fn lost(&mut self) -> Option<String> {
        let what = match read_identity(&self.dir) {
            Ok(None) => "its identity was removed".to_owned(),
            Ok(Some(found)) if found.boot != self.boot => {
                "another directory has taken its place".to_owned()
            }
            Ok(Some(_)) => format!("{} was removed", self.lost_segment()?),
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

    /// The name of the newest segment if it is gone. The log drops its oldest segment only, and
    /// never its last one.
    fn lost_segment(&mut self) -> Option<String> {
        let mut missing = 0;
        loop {
            for item in fs::read_dir(&self.dir).ok()?.flatten() {
                let kind = FileKind::of(&item.file_name().to_string_lossy());
                if let FileKind::Segment(number) = kind {
                    self.newest = self.newest.max(number);
                }
            }
            let name = segment::name(self.newest);
            let is_gone = fs::metadata(self.dir.join(&name))
                .is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if !is_gone || self.newest == 0 {
                return None;
            }
            // The log may have begun a newer one since the files were listed, and dropped this one.
            if self.newest == missing {
                return Some(name);
            }
            missing = self.newest;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use nodesync_base::types::NodeId;

    use super::*;
    use crate::wal::{DataDir, Identity};

    fn identity() -> Identity {
        Identity { cluster: "c".into(), members: vec![NodeId(1)], node: NodeId(1) }
    }

    #[test]
    fn removed_and_replaced_files_are_noticed_and_dropped_segments_are_not() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("a");
        let data_dir = DataDir::open(&dir, &identity(), 1).unwrap();
        data_dir.claim().unwrap();
        let mut watch = FileWatch::new(&dir, data_dir.boot());
        assert_eq!(watch.lost(), None, "no segment yet");
        for number in [1, 2] {
            fs::write(dir.join(segment::name(number)), b"").unwrap();
        }
        assert_eq!(watch.lost(), None);
        let before = watch.bytes();
        fs::write(dir.join(segment::name(2)), b"12345").unwrap();
        assert_eq!(watch.bytes(), before + 5);
        fs::remove_file(dir.join(segment::name(1))).unwrap();
        assert_eq!(watch.lost(), None, "the log drops its oldest segment");
        fs::remove_file(dir.join(segment::name(2))).unwrap();
        let lost = watch.lost().unwrap();
        assert!(lost.contains("wal-0000000000000002.log was removed"), "{lost}");
        fs::rename(&dir, scratch.path().join("b")).unwrap();
        assert!(watch.lost().unwrap().contains("identity was removed"));
        let other = DataDir::open(&dir, &identity(), 5_000).unwrap();
        other.claim().unwrap();
        assert!(watch.lost().unwrap().contains("taken its place"));
    }
    /// Under load the log may begin and drop segments faster than anybody can list them.
    #[test]
    fn a_log_that_goes_on_meanwhile_has_lost_nothing() {
        let scratch = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(scratch.path(), &identity(), 1).unwrap();
        data_dir.claim().unwrap();
        let path = |number| scratch.path().join(segment::name(number));
        fs::write(path(1), b"").unwrap();
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for number in 1.. {
                    fs::write(path(number + 1), b"").unwrap();
                    fs::remove_file(path(number)).unwrap();
                    if is_over.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
            let mut watch = FileWatch::new(scratch.path(), data_dir.boot());
            let lost = (0..5_000).find_map(|_| watch.lost());
            is_over.store(true, Ordering::Relaxed);
            assert_eq!(lost, None);
        });
    }
}
