//! The interface of an object store.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use nodesync_base::types::UnixTime;

/// Returns true once a store should stop waiting for the network. Its calls then fail promptly.
pub type Interrupt = Arc<dyn Fn() -> bool + Send + Sync>;

/// The number of names in a full page of a listing, as in S3.
pub const PAGE_NAMES: usize = 1_000;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its whole name in the store.
    pub name: String,
    /// Its length in bytes.
    pub len: u64,
    /// When it was written, by the store's clock. S3 gives the beginning of a long upload.
    pub modified: UnixTime,
}

/// Named byte strings, each of which appears whole or not at all.
///
/// A name is a relative path with `/` between its components, and does not end in `.part`. Calls
/// block. Each error begins with [`ObjectStore::locate`] of its object. A failed write or deletion
/// may have taken effect all the same. A store with a retention lock [refuses](is_refusal) to
/// delete or replace an object until that is old enough.
pub trait ObjectStore: Send + Sync {
    /// The path or URL of an object, for messages. The empty name gives that of the store.
    fn locate(&self, name: &str) -> String;

    /// Begins an object of any length. Dropping the upload leaves the store unchanged.
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload + '_>>;

    /// Begins an object of about this length, which may be very long.
    fn create_long(&self, name: &str, _len: u64) -> io::Result<Box<dyn Upload + '_>> {
        self.create(name)
    }

    /// Writes all of `content` as one object, which is durable on return.
    fn put(&self, name: &str, content: &mut dyn Read) -> io::Result<()> {
        let mut upload = self.create(name)?;
        io::copy(content, &mut upload)?;
        upload.finish()
    }

    /// Streams an object from `offset` (bytes) on, unbuffered. A missing one gives `NotFound`. A
    /// broken transfer is an error of the reader, never an early end.
    fn get(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>>;

    /// All bytes of a short object.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.get(name, 0)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// The objects at any depth whose names begin with `prefix` and sort after `after`, sorted by
    /// name. Both may be empty. S3 needs one request for each 1,000 objects.
    fn list(&self, prefix: &str, after: &str) -> io::Result<Vec<Object>> {
        self.list_between(prefix, after, &char::MAX.to_string())
    }

    /// Those objects of [`ObjectStore::list`] whose names sort before `before`. The others take no
    /// memory.
    fn list_between(&self, prefix: &str, after: &str, before: &str) -> io::Result<Vec<Object>>;

    /// The first [`PAGE_NAMES`] names of [`ObjectStore::list`]. Later ones take no memory.
    fn first_names(&self, prefix: &str, after: &str) -> io::Result<Vec<String>>;

    /// The sorted names of the objects and folders directly in `folder`, which is empty or ends in
    /// `/`. They lack that prefix, and those of folders end in `/`. A folder may be empty.
    fn children(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Removes an object. A missing one is no error.
    fn delete(&self, name: &str) -> io::Result<()>;

    /// Removes the remains of uploads under `prefix` that a crash ended before `before`. S3 leaves
    /// this to a lifecycle rule of the bucket.
    fn delete_unfinished(&self, _prefix: &str, _before: UnixTime) -> io::Result<()> {
        Ok(())
    }
}

/// An object that is being written. After an error it can only be dropped.
pub trait Upload: Write {
    /// Makes the object durable and visible. It replaces one of the same name.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// True if the store forbids the call, so that repeating it soon is of no use.
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

/// Refuses a name that would lead out of the store. Names also come from archived manifests.
pub(super) fn check_name(name: &str) -> io::Result<()> {
    if name.split('/').any(|component| matches!(component, "" | "." | "..")) {
        let text = "a component of the name is empty, `.` or `..`";
        return Err(io::Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(())
}
