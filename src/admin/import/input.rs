//! An open file, object in S3 or standard input, and what its content shows it to be.

use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use nodesync_commands::rdb::is_rdb;
use nodesync_persistence::archive::objects::is_s3;
use parking_lot::Mutex;

use crate::admin::output::is_stream;
use crate::admin::progress::Metered;
use crate::admin::transfer::Items;
use crate::admin::{Failure, input};

/// The first bytes that are examined. Redis's own fields at the head of an RDB file fit into them.
const HEAD_BYTES: u64 = 1024;

/// The bytes of one read.
const READ_BYTES: usize = 256 << 10;

/// The commands with which Redis begins an AOF, after their count of words. An export writes its
/// SELECT in lower case.
const FIRST_COMMANDS: [&[u8]; 3] = [b"$6\r\nSELECT\r\n", b"$5\r\nMULTI\r\n", b"$8\r\nFUNCTION\r\n"];

/// The bytes of an input.
type Reader<'a> = BufReader<Metered<Box<dyn Read + 'a>>>;

/// The kinds of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// JSON or RESP, as `nodesync export` writes it. An AOF without SELECT begins alike.
    Export,
    Rdb,
    /// RDB data that Redis has written as the base of an AOF.
    AofBase,
    /// RDB data, followed by commands.
    AofWithPreamble,
    /// Commands alone.
    Aof,
    /// The list of the files in an AOF directory.
    Manifest,
}

/// A file to import.
pub struct Input {
    /// Its path, for messages.
    pub name: String,
    pub kind: Kind,
    head: Vec<u8>,
    file: Option<File>,
    /// Without a file: the bytes after the head, until a reader takes them.
    stream: Mutex<Box<dyn Read + Send>>,
    /// Its length when it was opened, unless it is a pipe. A running Redis may still append to it.
    len: Option<u64>,
}

impl Input {
    /// Opens a file, an object in S3, or standard input for `-`.
    pub fn open(path: &Path) -> Result<Input, Failure> {
        let is_file = !is_stream(path) && !is_s3(path);
        let mut stream: Box<dyn Read + Send> =
            if is_file { Box::new(io::empty()) } else { input::open(path)? };
        let open = || {
            let file = is_file.then(|| File::open(path)).transpose()?;
            let metadata = file.as_ref().map(File::metadata).transpose()?;
            let len = metadata.filter(|it| it.is_file()).map(|it| it.len());
            let (mut head, mut end) = (Vec::new(), [0; 2]);
            match &file {
                Some(file) => file.take(HEAD_BYTES).read_to_end(&mut head)?,
                None => stream.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?,
            };
            if let (Some(file), Some(len @ 2..)) = (&file, len) {
                file.read_exact_at(&mut end, len - 2)?;
            }
            let (name, kind) = (path.display().to_string(), kind_of(&head, end));
            io::Result::Ok(Input { name, kind, head, file, stream: Mutex::new(stream), len })
        };
        open().map_err(Failure::at(path))
    }

    /// Its bytes from the beginning. A pipe can be read only once.
    pub fn reader(&self) -> Reader<'_> {
        let bytes: Box<dyn Read> = match (&self.file, self.len) {
            (Some(file), Some(len)) => Box::new(FileReader { file, offset: 0 }.take(len)),
            (Some(pipe), None) => Box::new(Cursor::new(&self.head).chain(pipe)),
            (None, _) => {
                let rest = std::mem::replace(&mut *self.stream.lock(), Box::new(io::empty()));
                Box::new(Cursor::new(&self.head).chain(rest))
            }
        };
        self.buffered(bytes)
    }

    /// True if a [`Kind::Export`] has a command that only an AOF may have. That may be its last
    /// one, and may delete any earlier key, so a file is read to its end before a key is imported.
    pub fn is_aof_without_select(&self) -> bool {
        if !self.head.starts_with(b"*") {
            return false;
        }
        // Only the head of a pipe can be read twice. The mark of a further command keeps a DEL at
        // the end of the head from looking like a last command.
        let rest: &[u8] = if self.head.len() as u64 == HEAD_BYTES { b"*" } else { b"" };
        let mut items = Items::new(match self.len {
            Some(_) => self.reader(),
            None => self.buffered(Box::new(Cursor::new(&self.head).chain(rest))),
        });
        while let Ok(Some(_)) = items.next() {}
        items.has_foreign_command
    }

    fn buffered<'a>(&self, bytes: Box<dyn Read + 'a>) -> Reader<'a> {
        let metered = Metered::new(bytes, self.name.clone(), self.len.unwrap_or_default());
        BufReader::with_capacity(READ_BYTES, metered)
    }
}

/// A reader with its own place in a file.
struct FileReader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for FileReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(bytes, self.offset)?;
        self.offset += len as u64;
        Ok(len)
    }
}

/// The kind of a file with these first bytes, and these last two.
fn kind_of(head: &[u8], end: [u8; 2]) -> Kind {
    // A field of the RDB data with the integer 1.
    let has_flag =
        |name: &[u8]| memchr::memmem::find(head, &[name, b"\xc0\x01"].concat()).is_some();
    let second_line = memchr::memchr(b'\n', head).map_or(&[][..], |at| &head[at + 1..]);
    match head {
        // A checksum that happens to end like a command only costs memory.
        _ if is_rdb(head) && (has_flag(b"aof-preamble") || end == *b"\r\n") => {
            Kind::AofWithPreamble
        }
        _ if is_rdb(head) && has_flag(b"aof-base") => Kind::AofBase,
        _ if is_rdb(head) => Kind::Rdb,
        [b'#', b'T', b'S', b':', ..] => Kind::Aof,
        [b'*', ..] if FIRST_COMMANDS.iter().any(|name| second_line.starts_with(name)) => Kind::Aof,
        [b'f', b'i', b'l', b'e', b' ', ..] => Kind::Manifest,
        _ => Kind::Export,
    }
}
