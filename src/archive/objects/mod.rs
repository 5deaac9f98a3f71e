//! Object stores, which hold archives and backups: a directory, or a prefix in a bucket of S3.
//!
//! A *location* is a path, or `s3://BUCKET/PREFIX`.

mod directory;
mod store;

use std::io;
use std::path::Path;
use std::sync::Arc;

pub use store::{Interrupt, Object, ObjectStore, Upload};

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
    open_s3(&url, interrupt).map_err(|error| store::naming(&url, &error))
}

fn open_s3(_url: &str, _interrupt: Option<Interrupt>) -> io::Result<Arc<dyn ObjectStore>> {
    let text = "this build lacks the feature `s3`: use the program of `cargo build --release`";
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}
