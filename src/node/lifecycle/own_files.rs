//! Tells a node's own files from others in its data directory, so that no tool replaces them.

use std::path::Path;

use nodesync_raft::wal::{DataDir, PreloadMark};

use super::declared_users::HAD_LINES;
use super::directory::UNLOADED;
use crate::state::peer_secrets;
use crate::workers::backup_series;

/// True if `path` is in a data directory, and a node uses its name. The file need not exist: a node
/// would take a new one for its own too.
pub fn is_file_of_node(path: &Path) -> bool {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return false };
    let name = &*name.to_string_lossy();
    let is_used = DataDir::uses_name(name)
        || [HAD_LINES, UNLOADED, peer_secrets::RECORD, backup_series::RECORD].contains(&name)
        || PreloadMark(dir).path() == path;
    is_used && DataDir::exists(dir)
}
