//! Keeps SAVE from destroying an RDB file that Redis has written.
//!
//! Both programs use the same file name. So a node marks its own files, and gives an unmarked file
//! a second name before replacing it. The head of Redis's file says which formats that server
//! loads, and when it last ran. That file may also be a part of an AOF. An AOF without RDB data
//! shows only by its layout whether the server is older than Redis 7.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nodesync_commands::rdb::{Decoder, Format, Item};

use crate::config::Config;

/// The name of the auxiliary field with which a node begins its RDB file.
pub const MARK: &[u8] = b"nodesync-ver";

/// The number of bytes before [`MARK`]: the header, an opcode and a length.
const MARK_OFFSET: usize = 11;

/// The extension of the second name of Redis's file.
const ORIGINAL: &str = "redis";

/// What the head of an RDB file says about the Redis or Valkey that has written it.
#[derive(Clone, Copy)]
pub struct RedisHead {
    version: u16,
    pub is_valkey: bool,
    /// The file's `ctime`, in whole seconds. Unlike the time of its modification, a copy keeps it.
    pub saved_at: Option<SystemTime>,
}

impl RedisHead {
    /// `None` for a node's own dump, and for a file that does not begin with RDB data.
    pub fn read(path: &Path) -> Option<RedisHead> {
        /// The auxiliary fields that a server writes first fit into this length.
        const LEN: u64 = 1024;
        if !path.is_file() || is_own_dump(path) {
            return None;
        }
        let mut bytes = Vec::new();
        File::open(path).ok()?.take(LEN).read_to_end(&mut bytes).ok()?;
        // Such as `REDIS0011` or `VALKEY080`.
        let header = str::from_utf8(bytes.get(..9)?).ok()?;
        let version = header.trim_start_matches(char::is_alphabetic).parse().ok()?;
        let mut head = RedisHead { version, is_valkey: false, saved_at: None };
        let mut items = Decoder::new(&bytes[..]).ok()?;
        while let Some(Ok(Item::Aux { name, value })) = items.next() {
            head.is_valkey |= name == b"valkey-ver";
            if name == b"ctime" {
                let seconds = str::from_utf8(&value).ok()?.parse::<u32>().ok()?;
                head.saved_at = Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into()));
            }
        }
        Some(head)
    }

    /// True if the server loads files of this format.
    pub fn loads(self, format: Format) -> bool {
        let is_only_for_redis = matches!(format, Format::Redis74 | Format::Redis88);
        format.version() <= self.version && !(self.is_valkey && is_only_for_redis)
    }
}

/// True if a node has written this file by SAVE.
pub fn is_own_dump(path: &Path) -> bool {
    let mut head = [0; MARK_OFFSET + MARK.len()];
    let mut read = || File::open(path)?.read_exact(&mut head);
    path.is_file() && read().is_ok() && head.ends_with(MARK)
}

/// Keeps the file under a second name, if Redis has written it.
pub fn keep_original(path: &Path) -> io::Result<()> {
    if path.is_file() && !is_own_dump(path) {
        keep_as(path, ORIGINAL)?;
    }
    Ok(())
}

/// The AOF that Redis has left, as long as it exists: its directory, or before Redis 7 its one
/// file.
pub fn stale_aof(config: &Config) -> Option<PathBuf> {
    // The directory may be a volume, which can only be emptied.
    let file = config.further.given.files.aof.as_ref().filter(|file| file.exists())?;
    let is_manifest = file.extension().is_some_and(|extension| extension == "manifest");
    std::path::absolute(if is_manifest { file.parent()? } else { file }).ok()
}

/// The server in whose place the node runs, as long as its files show which one it is.
pub fn replaced_server(config: &Config) -> Option<RedisHead> {
    let (dump, aof) = (config.dump_file()?, stale_aof(config));
    let mut files = aof.as_deref().map(files_at).unwrap_or_default();
    files.extend(originals(&dump));
    files.push(dump);
    let heads = files.iter().filter_map(|path| RedisHead::read(path));
    // Redis 7 and Valkey move an AOF of one file into a directory when they load it.
    let before_7 = aof.is_some_and(|aof| aof.is_file()).then(|| RedisHead {
        version: Format::Redis62.version(),
        is_valkey: false,
        saved_at: None,
    });
    heads.max_by_key(|head| head.saved_at).or(before_7)
}

/// The files in a directory, or else the path itself.
pub fn files_at(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(files) => files.flatten().map(|file| file.path()).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// The files that [`keep_original`] has kept.
fn originals(path: &Path) -> impl Iterator<Item = PathBuf> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    (1..).map(move |number| second_name(&path, ORIGINAL, number)).take_while(|it| it.exists())
}

fn second_name(path: &Path, extension: &str, number: u32) -> PathBuf {
    match number {
        1 => path.with_added_extension(extension),
        _ => path.with_added_extension(format!("{extension}-{number}")),
    }
}

/// Gives a file the second name `NAME.EXTENSION`, with a number if that is taken. Returns the new
/// path.
pub fn keep_as(path: &Path, extension: &str) -> io::Result<PathBuf> {
    let path = fs::canonicalize(path)?;
    let inode = path.metadata()?.ino();
    let (mut kept, mut number) = (second_name(&path, extension, 1), 1);
    while let Ok(other) = kept.symlink_metadata() {
        if other.ino() == inode {
            return Ok(kept);
        }
        number += 1;
        kept = second_name(&path, extension, number);
    }
    // Some volumes have no hard links, and Linux may refuse one to another user's file.
    fs::hard_link(&path, &kept).or_else(|_| fs::rename(&path, &kept))?;
    Ok(kept)
}
