//! Writes a file or an object in S3 completely or not at all, or writes to standard output.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nodesync_node::is_file_of_node;
use nodesync_persistence::archive::objects;

use super::Failure;

/// True if the path stands for standard input or output.
pub fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Lets `write` write to a temporary file, then syncs and renames it. So a file with the wanted
/// name is always complete. `-` stands for standard output.
pub fn write_whole<T>(
    path: &Path,
    expected_len: u64,
    write: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
) -> Result<T, Failure> {
    if is_stream(path) || links_to_stdout(path) {
        return write_through(io::stdout().lock(), write);
    }
    if objects::is_s3(path) {
        let (store, name) =
            objects::open_parent(path).map_err(|it| Failure::config(it.to_string()))?;
        let mut upload = store.create_long(&name, expected_len)?;
        let written = write(&mut upload)?;
        upload.finish()?;
        return Ok(written);
    }
    if is_file_of_node(path) {
        let text = "a node uses this name in its data directory: choose another file";
        return Err(Failure::refused(format!("{}: {text}", path.display())));
    }
    // The rename below would replace a device such as /dev/null, or a pipe, by a file.
    if fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        let file = OpenOptions::new().write(true).open(path).map_err(Failure::at(path))?;
        return write_through(file, write);
    }
    let mut name = path.as_os_str().to_owned();
    name.push(".part");
    let part = PathBuf::from(name);
    // Only the owner may read the file, because it holds all data.
    let created =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part);
    let written = created.map_err(Failure::at(&part)).and_then(|file| {
        let mut out = BufWriter::new(file);
        let written = write(&mut out)?;
        let file = out.into_inner().map_err(Failure::at(&part))?;
        file.sync_all().map_err(Failure::at(&part))?;
        fs::rename(&part, path).map_err(Failure::at(path))?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        File::open(parent).and_then(|dir| dir.sync_all()).map_err(Failure::at(parent))?;
        Ok(written)
    });
    if written.is_err() {
        let _ = fs::remove_file(&part);
    }
    written
}

/// True for a link such as /dev/stdout, also if the shell has redirected the output to a file.
fn links_to_stdout(path: &Path) -> bool {
    let id = |file: fs::Metadata| (file.dev(), file.ino());
    let stdout = || File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata().map(id);
    path.is_symlink()
        && fs::metadata(path).is_ok_and(|file| stdout().is_ok_and(|it| it == id(file)))
}

fn write_through<T>(
    stream: impl Write,
    write: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut out = BufWriter::new(stream);
    let written = write(&mut out)?;
    out.flush()?;
    Ok(written)
}
