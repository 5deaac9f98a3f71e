//! The names of the files that `persistence` keeps beside the log.

use std::io::{self, ErrorKind};

use nodesync_base::types::{Index, SnapshotMeta};

/// The end of the name of a key file.
pub const KEY_FILE: &str = ".keys";

/// The end of the name of a value file.
pub const VALUE_FILE: &str = ".values";

/// The end of the name of a file that is being written.
pub const UNFINISHED: &str = ".part";

/// The beginning of the name of a file with the entries before a flush.
pub const FLUSH_FILE: &str = "flush-";

/// The file with the entries that the node has promised not to run.
pub const PROMISE_FILE: &str = "void-entries";

const ROOT_FILE: &str = ".image";

/// Holds space for a small snapshot, in case another program fills the volume. It is
/// removed at each start, which needs a free block too.
pub const PLACEHOLDER: &str = "placeholder.zeros";

/// True for a file that each start removes.
pub fn is_temporary(name: &str) -> bool {
    name.ends_with(UNFINISHED) || name == PLACEHOLDER
}

/// The name of a snapshot's root file.
pub fn snapshot_name(meta: SnapshotMeta) -> String {
    data_file_name(meta.index, meta.term, ROOT_FILE)
}

/// The snapshot whose root file has this name.
pub fn snapshot_of(name: &str) -> Option<SnapshotMeta> {
    numbers_in(name, ROOT_FILE).map(|(index, term)| SnapshotMeta { index, term })
}

/// The name of a key file or a value file that the snapshot of `index` writes.
pub fn data_file_name(index: Index, hash: u64, suffix: &str) -> String {
    format!("snapshot-{index:016x}-{hash:016x}{suffix}")
}

/// True for the name of a key file or a value file.
pub fn is_data_file(name: &str) -> bool {
    data_file_index(name).is_some()
}

/// The index of the snapshot that has written this key file or value file.
pub(super) fn data_file_index(name: &str) -> Option<Index> {
    numbers_in(name, KEY_FILE).or_else(|| numbers_in(name, VALUE_FILE)).map(|(index, _)| index)
}

/// The hash of the content of this key file or value file.
pub fn data_file_hash(name: &str) -> Option<u64> {
    numbers_in(name, KEY_FILE).or_else(|| numbers_in(name, VALUE_FILE)).map(|(_, hash)| hash)
}

/// The name of the file that caches a search index.
pub fn index_file_name(id: u64) -> String {
    format!("index-{id:016x}.cache")
}

/// The id in such a name.
pub fn index_file_id(name: &str) -> Option<u64> {
    let id = u64::from_str_radix(name.strip_prefix("index-")?.strip_suffix(".cache")?, 16).ok();
    id.filter(|id| index_file_name(*id) == name)
}

fn numbers_in(name: &str, suffix: &str) -> Option<(u64, u64)> {
    let (first, second) = name.strip_prefix("snapshot-")?.strip_suffix(suffix)?.split_once('-')?;
    let number = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
    number(first).zip(number(second))
}

/// True if the error means that there was no space on the disk.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
