//! The files of an AOF directory, from Redis 7.0 on. Its manifest has a line for each of them, such
//! as `file appendonly.aof.1.base.rdb seq 1 type b`.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use nodesync_protocol::split_words;

use crate::admin::Failure;
use crate::admin::import::input::Input;

/// A manifest has a few lines. A longer file is something else.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// Opens the files that the manifest in this directory lists.
pub fn open_directory(dir: &Path) -> Result<Vec<Input>, Failure> {
    let mut manifests = Vec::new();
    for entry in fs::read_dir(dir).map_err(Failure::at(dir))? {
        let name = entry.map_err(Failure::at(dir))?.file_name();
        // Redis writes the next manifest under such a name, and then renames it.
        let is_temporary = name.as_encoded_bytes().starts_with(b"temp-");
        if name.as_encoded_bytes().ends_with(b".manifest") && !is_temporary {
            manifests.push(dir.join(name));
        }
    }
    let remedy = match &manifests[..] {
        [path] => return open_listed(path, &Input::open(path)?),
        [] => "has no manifest of an AOF: name Redis's appendonlydir, or a file such as dump.rdb",
        _ => "has several manifests: name one of them",
    };
    Err(Failure::usage(format!("{} {remedy}", dir.display())))
}

/// Opens the base, and then the increments in their order. All are opened before any is read, so a
/// Redis that rewrites its AOF meanwhile takes none away.
pub fn open_listed(path: &Path, manifest: &Input) -> Result<Vec<Input>, Failure> {
    let mut text = String::new();
    let read = manifest.reader().take(MANIFEST_BYTES_MAX).read_to_string(&mut text);
    read.map_err(Failure::at(path))?;
    let names = listed(&text).map_err(|why| Failure::data(format!("{}: {why}", manifest.name)))?;
    names.iter().map(|name| Input::open(&path.with_file_name(name))).collect()
}

/// The names of the files that make the state, or the mistake in the manifest.
fn listed(text: &str) -> Result<Vec<PathBuf>, String> {
    let (mut base, mut increments) = (None, Vec::new());
    let lines = (1..).zip(text.lines());
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let words = split_words(line).unwrap_or_default();
        let value = |key: &[u8]| words.chunks(2).find(|pair| pair[0] == key)?.get(1);
        let name = value(b"file").and_then(|name| str::from_utf8(name).ok());
        // As in Redis, a file must be in the directory itself.
        let name = name.filter(|name| !name.contains('/')).map(PathBuf::from);
        match (name, value(b"type").map(Vec::as_slice)) {
            (Some(name), Some(b"b")) if base.is_none() => base = Some(name),
            (Some(name), Some(b"i")) => increments.push(name),
            // A file from before the latest rewrite, which Redis is about to delete.
            (Some(_), Some(b"h")) => {}
            _ => return Err(format!("line {number} is no line of an AOF's manifest")),
        }
    }
    let names: Vec<PathBuf> = base.into_iter().chain(increments).collect();
    if names.is_empty() { Err("the manifest lists no file".into()) } else { Ok(names) }
}
