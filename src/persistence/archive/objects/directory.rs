//! An object store in a directory. Several nodes may share it, also over a network.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nodesync_base::types::UnixTime;
use nodesync_raft::wal::naming;

use super::store::{Object, ObjectStore, PAGE_NAMES, Upload, check_name, is_refusal};

/// The end of the name of an unfinished upload.
const UNFINISHED: &str = ".part";

/// Each object is a file below this root. A missing root is an error, and is never created here:
/// its volume may be unmounted.
pub(super) struct Directory(pub PathBuf);

impl Directory {
    fn path(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name).map(|()| self.0.join(name))
    }

    fn begin(&self, name: &str) -> io::Result<FileUpload> {
        let path = self.path(name)?;
        // Two leaders may write the same object at once.
        let unique = getrandom::u64().map_err(io::Error::other)?;
        let part = self.0.join(format!("{name}.{unique:016x}{UNFINISHED}"));
        for (end, _) in name.match_indices('/') {
            let folder = self.0.join(&name[..end]);
            match DirBuilder::new().mode(0o700).create(&folder) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => created.and_then(|()| sync_parent(&folder))?,
            }
        }
        // Only the owner may read the file, because it holds the data.
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part)?;
        Ok(FileUpload { file, part, path })
    }

    fn open(&self, name: &str, offset: u64) -> io::Result<File> {
        let path = self.path(name)?;
        let mut file = match File::open(&path) {
            // `NotFound` would let a missing store look like an empty one.
            Err(_) if !self.0.is_dir() => return Err(io::Error::other("the directory is missing")),
            // NFS remembers a missing name until its folder is opened again: see nfs(5).
            Err(error) if error.kind() == ErrorKind::NotFound => {
                File::open(path.parent().unwrap_or(&path)).and_then(|_| File::open(&path))?
            }
            opened => opened?,
        };
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }

    /// The wanted names in a folder, in the form of [`ObjectStore::children`].
    fn entries(&self, folder: &str, is_wanted: &dyn Fn(&str) -> bool) -> io::Result<Vec<String>> {
        let read = || {
            let mut names = Vec::new();
            for entry in fs::read_dir(self.0.join(folder))? {
                let entry = entry?;
                let name = match entry.file_name().into_string() {
                    // The root of a volume has this folder, which only the superuser may read.
                    Ok(name) if name == "lost+found" => continue,
                    Ok(name) if entry.file_type()?.is_dir() => name + "/",
                    Ok(name) => name,
                    Err(_) => continue,
                };
                if is_wanted(&name) {
                    names.push(name);
                }
            }
            names.sort_unstable();
            io::Result::Ok(names)
        };
        match read() {
            Err(error) if self.is_absence(&error) => Ok(Vec::new()),
            names => names.map_err(|error| naming(&self.locate(folder), error)),
        }
    }

    /// True if a file or a folder is missing while the store itself is there.
    fn is_absence(&self, error: &io::Error) -> bool {
        error.kind() == ErrorKind::NotFound && self.0.is_dir()
    }

    /// The wanted files whose names begin with `prefix`, sorted.
    fn walk(&self, prefix: &str, is_wanted: &dyn Fn(&str) -> bool) -> io::Result<Vec<Object>> {
        let (folder, start) = prefix.split_at(prefix.rfind('/').map_or(0, |at| at + 1));
        let mut found = Vec::new();
        let matches = |entry: &str| {
            entry.starts_with(start)
                && (entry.ends_with('/') || is_wanted(&[folder, entry].concat()))
        };
        for entry in self.entries(folder, &matches)? {
            let name = format!("{folder}{entry}");
            if name.ends_with('/') {
                found.append(&mut self.walk(&name, is_wanted)?);
            } else {
                match fs::metadata(self.0.join(&name)) {
                    Ok(file) => {
                        let ms = file.mtime().saturating_mul(1000) + file.mtime_nsec() / 1_000_000;
                        let modified = UnixTime(ms.max(0).cast_unsigned());
                        found.push(Object { name, len: file.len(), modified });
                    }
                    // Another node has deleted it since its name was read.
                    Err(error) if self.is_absence(&error) => {}
                    Err(error) => return Err(naming(&self.locate(&name), error)),
                }
            }
        }
        Ok(found)
    }
}

impl ObjectStore for Directory {
    fn locate(&self, name: &str) -> String {
        let path = if name.is_empty() { self.0.clone() } else { self.0.join(name) };
        path.display().to_string()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(self.begin(name).map_err(|error| naming(&self.locate(name), error))?))
    }

    fn get(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let location = self.locate(name);
        let file = self.open(name, offset).map_err(|error| naming(&location, error))?;
        Ok(Box::new(FileDownload { file, location }))
    }

    fn list_between(&self, prefix: &str, after: &str, before: &str) -> io::Result<Vec<Object>> {
        self.walk(prefix, &|name| after < name && name < before && !name.ends_with(UNFINISHED))
    }

    fn first_names(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        // A directory has no order, so keep the lowest names while all pass by.
        let lowest = RefCell::new(BTreeSet::new());
        self.walk(prefix, &|name| {
            let mut lowest = lowest.borrow_mut();
            if after < name && !name.ends_with(UNFINISHED) {
                lowest.insert(name.to_owned());
            }
            if lowest.len() > PAGE_NAMES {
                lowest.pop_last();
            }
            false
        })?;
        Ok(lowest.into_inner().into_iter().collect())
    }

    fn children(&self, folder: &str) -> io::Result<Vec<String>> {
        self.entries(folder, &|name| !name.ends_with(UNFINISHED))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        // The sync keeps deletions in order: a manifest must not return after its files have gone.
        let remove = |path: PathBuf| fs::remove_file(&path).and_then(|()| sync_parent(&path));
        match self.path(name).and_then(remove) {
            Err(error) if self.is_absence(&error) => Ok(()),
            removed => removed.map_err(|error| naming(&self.locate(name), error)),
        }
    }

    fn delete_unfinished(&self, prefix: &str, before: UnixTime) -> io::Result<()> {
        let parts = self.walk(prefix, &|name| name.ends_with(UNFINISHED))?;
        parts.iter().filter(|it| it.modified < before).try_for_each(|it| self.delete(&it.name))
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

struct FileUpload {
    file: File,
    part: PathBuf,
    path: PathBuf,
}

impl Write for FileUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).map_err(|error| naming(&self.path, error))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FileUpload {
    fn finish(self: Box<Self>) -> io::Result<()> {
        let rename = || match fs::rename(&self.part, &self.path) {
            // An append-only directory (`chattr +a`) gives up no name, but takes a second one.
            Err(error) if is_refusal(&error) => {
                fs::hard_link(&self.part, &self.path).or(Err(error))
            }
            renamed => renamed,
        };
        let renamed = self.file.sync_all().and_then(|()| rename());
        let synced = renamed.and_then(|()| sync_parent(&self.path));
        synced.map_err(|error| naming(&self.path, error))
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        // After a rename no file has this name.
        let _ = fs::remove_file(&self.part);
    }
}

struct FileDownload {
    file: File,
    location: String,
}

impl Read for FileDownload {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.file.read(bytes).map_err(|error| naming(&self.location, error))
    }
}
