//! Keeps a node from silently serving an empty or outdated database beside other data.
//!
//! That data may be an RDB or AOF file of Redis, or a node's directory under another path. Before a
//! start, [`survey`] looks in and around the data directory. It decides whether the node loads the
//! data, refuses to start, or starts without the data and warns. For the health rules, this file
//! also remembers data that was not loaded.
//!
//! A temporary, *private* node loads the data (`--preload`) before the real one starts. A
//! `PreloadMark` in the directory shows that such a load is unfinished.

use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nodesync_client::tls::stamp;
use nodesync_commands::rdb::{Decoder, Item};
use nodesync_raft::wal::{DataDir, PreloadMark};

use crate::config::{Config, DATA_DIRS, PreloadPhase};
use crate::process::dump_file::{RedisHead, files_at, is_own_dump, keep_as, stale_aof};

/// The file in the data directory that holds the path of the data which the node did not load.
pub const UNLOADED: &str = "unloaded";

/// What a start does about data that is not the node's own yet.
#[derive(Default)]
pub struct FoundData<'a> {
    /// The RDB or AOF file to load first.
    pub load: Option<&'a Path>,
    /// Data that the node starts without. It raises a health condition.
    pub unloaded: Option<PathBuf>,
}

/// Looks at the directory before a start. It changes nothing.
///
/// # Errors
/// The reason why the node must not start, with the remedy.
pub fn survey(config: &Config) -> Result<FoundData<'_>, String> {
    let (mark, given) = (PreloadMark(&config.dir), &config.further.given);
    let is_marked = mark.path().exists();
    let is_private = matches!(config.process.preload_phase, Some(PreloadPhase::Loading));
    // A member that has lost its directory gets its data from the others, not from its own SAVE.
    let load = config.process.preload().filter(|path| config.starts_alone() || !is_own_dump(path));
    let is_chosen = given.values.contains_key("preload");
    match load {
        _ if is_private => return Ok(FoundData::default()),
        _ if !is_marked && DataDir::exists(&config.dir) => {
            return Ok(FoundData { load: None, unloaded: later_data(config, is_chosen)? });
        }
        None if is_marked => return Err(mark.refusal()),
        None if is_chosen => return Ok(FoundData::default()),
        None => {}
        Some(source) => check_source(config, source)?,
    }
    let passed_over =
        given.files.passed_over.clone().filter(|path| load.is_none() && has_data(path));
    if !config.starts_alone() {
        let unloaded =
            other_layout(config).or(passed_over).or(config.process.preload().map(PathBuf::from));
        let unloaded = unloaded.or_else(|| redis_data(config)).or_else(|| inner_node(config));
        return Ok(FoundData { load, unloaded });
    }
    const OR_EMPTY: &str = "or add --preload \"\" to start empty";
    if let Some(other) = other_layout(config) {
        let (dir, other) = (config.dir.display(), other.display());
        return Err(format!(
            "{dir} is new, but {other} has the data of a node: start with NODESYNC_DIR={other} and \
             without --dir, {OR_EMPTY}"
        ));
    }
    if let Some(file) =
        given.files.cluster_file.as_ref().filter(|path| !is_chosen && has_shards(path))
    {
        return Err(format!(
            "{} names several masters of a Redis Cluster, and a node would claim all their slots: \
             start with --preload \"\", and run `nodesync import` for the files of each master",
            file.display()
        ));
    }
    if let Some(file) = passed_over.as_ref().map(|it| it.display()) {
        return Err(format!(
            "{file} is not loaded, because `appendonly` chooses the other format: add --preload \
             {file}, {OR_EMPTY}"
        ));
    }
    if let Some((source, dump)) = load.zip(config.dump_file())
        && !is_chosen
        && source != dump
        && is_own_dump(&dump)
    {
        let (source, dump) = (source.display(), dump.display());
        return Err(format!(
            "{source} may be outdated, because a node has saved {dump}: choose one by --preload"
        ));
    }
    let unloaded = redis_data(config).filter(|_| load.is_none()).or_else(|| other_port(config));
    Ok(FoundData { load, unloaded: unloaded.or_else(|| inner_node(config)) })
}

/// Finds a file that Redis has written after the node's last write, as it does after a way back.
///
/// # Errors
/// Redis has certainly run in the place of a single node, and no `--preload` has chosen the data.
/// Clients would write to outdated data, and nothing could merge the two histories afterwards.
fn later_data(config: &Config, is_chosen: bool) -> Result<Option<PathBuf>, String> {
    let modified = |path: &Path| stamp(path).map(|(time, _)| time);
    let mut log = files_at(&config.dir);
    // The directory may also hold Redis's files, and the text of `--logfile`.
    log.retain(|path| path.file_name().is_some_and(|it| it.as_bytes().starts_with(b"wal-")));
    let Some(last_write) = log.iter().filter_map(|path| modified(path)).max() else {
        return Ok(None);
    };
    let is_later = |path: &Path| modified(path) > Some(last_write) && has_data(path);
    // A copy of the volume renews the time of each file, but not the time inside an RDB file.
    let is_saved_later = |path: &Path| {
        let saved_at = RedisHead::read(path).and_then(|head| head.saved_at);
        saved_at.is_some_and(|at| at + Duration::from_secs(1) > last_write)
    };
    // An AOF has no such time, so it is only a reason to warn.
    let later_aof = stale_aof(config).filter(|aof| files_at(aof).iter().any(|it| is_later(it)));
    let Some(dump) = config.dump_file().filter(|it| is_later(it) && is_saved_later(it)) else {
        return Ok(later_aof);
    };
    if is_chosen || !config.starts_alone() {
        return Ok(later_aof.or(Some(dump)));
    }
    let (dump, dir) = (dump.display(), config.dir.display());
    Err(format!(
        "Redis has saved {dump} after this node's last write: move {dir} away to load Redis's \
         data, or add --preload \"\" to keep the node's"
    ))
}

fn check_source(config: &Config, source: &Path) -> Result<(), String> {
    let name = source.display();
    // The other members would not have these keys.
    if !config.starts_alone() {
        return Err(format!(
            "only a single node can load {name}: start one node alone and add the others by \
             --join, or add --preload \"\" and run `nodesync import` once the cluster is up"
        ));
    }
    let file = source.metadata().map_err(|error| format!("--preload {name}: {error}"))?;
    // An AOF may be empty. After an empty RDB file, no start would load a good copy of it.
    if file.is_file()
        && file.len() == 0
        && source.extension().is_some_and(|extension| extension == "rdb")
    {
        return Err(format!("{name} is empty: copy it again, or remove it"));
    }
    Ok(())
}

/// False for an empty file, and for the RDB file of an empty server.
fn has_data(path: &Path) -> bool {
    /// The RDB file of an empty server has only a few auxiliary fields.
    const EMPTY_LEN_MAX: u64 = 4096;
    let is_keyless = || {
        let mut items = Decoder::new(fs::File::open(path).ok()?.take(EMPTY_LEN_MAX)).ok()?;
        Some(items.all(|item| matches!(item, Ok(Item::Aux { .. }))))
    };
    path.metadata().is_ok_and(|file| file.is_dir() || file.len() > 0 && is_keyless() != Some(true))
}

/// Finds a node's data that is missed only because `dir` has two meanings.
///
/// Among the node's own flags, `dir` is the data directory. When the node runs as a replacement of
/// `redis-server`, the data directory is `nodesync-data/PORT` inside `dir`.
fn other_layout(config: &Config) -> Option<PathBuf> {
    let (dir, inner) = (&config.dir, Path::new(DATA_DIRS).join(config.port.to_string()));
    let other =
        if dir.ends_with(&inner) { dir.ancestors().nth(2)?.join(".") } else { dir.join(inner) };
    (!DataDir::exists(dir) && DataDir::exists(&other)).then_some(other)
}

/// Finds the data of a node with another port, under `nodesync-data`.
///
/// Redis keeps its data when its port changes, so an operator may expect this data. But several
/// servers may also share a directory, so this is no reason to refuse.
fn other_port(config: &Config) -> Option<PathBuf> {
    let parent = config
        .dir
        .parent()
        .filter(|path| path.ends_with(DATA_DIRS) && config.dump_file().is_some());
    let all = parent.map_or_else(|| config.dir.join(DATA_DIRS), PathBuf::from).read_dir().ok()?;
    all.flatten().map(|path| path.path()).find(|path| *path != config.dir && DataDir::exists(path))
}

/// Finds a node's data if `dir` is a parent of data directories, as that of `nodesync up` is.
///
/// Only a port counts as a name: an operator may have moved a damaged directory aside on purpose.
fn inner_node(config: &Config) -> Option<PathBuf> {
    let entries = config.dir.read_dir().ok()?.flatten();
    let ports = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u16>().ok());
    let mut dirs = [config.port].into_iter().chain(ports).map(|it| config.dir.join(it.to_string()));
    dirs.find(|dir| DataDir::exists(dir))
}

/// Finds a file with one of Redis's default names, in the data directory or above it.
///
/// A volume that Redis has used often becomes the node's directory, or contains it. An AOF comes
/// first, because Redis prefers it too.
fn redis_data(config: &Config) -> Option<PathBuf> {
    let is_default = config.dir.parent().is_some_and(|path| path.ends_with(DATA_DIRS));
    let dirs = config.dir.ancestors().take(2 + usize::from(is_default));
    let names = ["appendonlydir", "appendonly.aof", "dump.rdb"];
    dirs.flat_map(|dir| names.map(|name| dir.join(name))).find(|path| has_data(path))
}

/// True if several nodes have slots in this `nodes.conf`. Its lines are those of CLUSTER NODES,
/// where slots follow the eighth field.
fn has_shards(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().filter(|line| line.split_whitespace().nth(8).is_some()).count() > 1
}

/// Warns that the node lacks the data at `path`, and remembers that for later starts.
pub fn note_unloaded(config: &Config, path: &Path) {
    let (name, port) = (path.display(), config.port);
    if DataDir::exists(path) || is_own_dump(path) {
        log::warn!(target: "NodeSync", "This node is new, although {name} has the data of a node");
    } else {
        log::warn!(
            target: "NodeSync",
            "{name} is data of Redis, which this node has not loaded: once the cluster is up, run \
             `nodesync import --node {port} {name}`"
        );
    }
    let write =
        |path: PathBuf| fs::write(config.dir.join(UNLOADED), path.into_os_string().into_vec());
    // Keep a dump under a second name: the next SAVE would put other data under the first one.
    let is_dump = is_own_dump(path) || config.dump_file().is_some_and(|dump| dump == path);
    let lasting_name = || if is_dump { keep_as(path, UNLOADED) } else { std::path::absolute(path) };
    // A node that joins gets the data of its cluster.
    if config.join.is_none()
        && let Err(error) = lasting_name().and_then(write)
    {
        log::warn!(target: "NodeSync", "Cannot write the file {UNLOADED}: {error}");
    }
}

/// The path that [`note_unloaded`] has recorded, as long as it exists.
pub fn unloaded(config: &Config) -> Option<PathBuf> {
    let path = PathBuf::from(OsString::from_vec(fs::read(config.dir.join(UNLOADED)).ok()?));
    path.exists().then_some(path)
}
