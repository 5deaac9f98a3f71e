//! Object stores, which hold archives and backups: a directory, or a prefix in a bucket of S3.
//!
//! A *location* is a path, or `s3://BUCKET/PREFIX`.

mod directory;
#[cfg(feature = "s3")]
mod s3;
mod store;

use std::io;
use std::path::Path;
use std::sync::Arc;

#[cfg(feature = "s3")]
pub use s3::S3;
pub use store::{Interrupt, Object, ObjectStore, PAGE_NAMES, Upload, is_refusal};

/// True if the location is in S3.
pub fn is_s3(location: &Path) -> bool {
    location.as_os_str().as_encoded_bytes().starts_with(b"s3://")
}

/// The store at a location. Only wrong settings are an error: the store is not contacted yet.
pub fn open(location: &Path, interrupt: Option<Interrupt>) -> io::Result<Arc<dyn ObjectStore>> {
    if !is_s3(location) {
        return Ok(Arc::new(directory::Directory(location.into())));
    }
    let url = location.to_string_lossy();
    open_s3(&url, interrupt).map_err(|error| nodesync_raft::wal::naming(location, error))
}

/// The store around the object at an `s3://` URL, and the object's name in it.
pub fn open_parent(url: &Path) -> io::Result<(Arc<dyn ObjectStore>, String)> {
    let url = url.to_string_lossy();
    match url.rsplit_once('/') {
        Some((parent, name)) if is_s3(Path::new(parent)) && !name.is_empty() => {
            Ok((open(Path::new(parent), None)?, name.into()))
        }
        _ => Err(io::Error::other(format!("{url}: expected s3://BUCKET/NAME"))),
    }
}

#[cfg(feature = "s3")]
fn open_s3(url: &str, interrupt: Option<Interrupt>) -> io::Result<Arc<dyn ObjectStore>> {
    let text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    Ok(Arc::new(S3::new(url, variables.collect(), interrupt)?))
}

#[cfg(not(feature = "s3"))]
fn open_s3(_url: &str, _interrupt: Option<Interrupt>) -> io::Result<Arc<dyn ObjectStore>> {
    let text = "this build lacks the feature `s3`: use the program of `cargo build --release`";
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}
