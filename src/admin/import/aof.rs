//! Imports an append-only file of Redis, or the files of an AOF directory.
//!
//! | file | content |
//! |---|---|
//! | `manifest` | the files of a directory |
//! | `local_store` | a store in this process, which executes commands |
//!
//! The commands are not sent to the cluster. They expect an empty server in which nothing expires,
//! may flush it, may span groups, and must not be repeated after an election. So they run in a
//! local store, whose keys are then imported like those of any other file. Keys of a directory's
//! base that no command names go past that store, and take no memory.

mod local_store;
pub mod manifest;

use std::collections::HashSet;
use std::io::{BufRead, ErrorKind};

use nodesync_base::types::abridged;
use nodesync_commands::rdb;
use nodesync_lua::split_library;
use nodesync_protocol::original_name;
use nodesync_protocol::psync::{Command, CommandStream};
use nodesync_search::Catalog;
use xxhash_rust::xxh3::xxh3_64;

use super::found::{Found, excerpt};
use super::input::{Input, Kind};
use super::rdb_keys;
use super::target::Target;
use crate::admin::Failure;
use crate::admin::progress::Progress;
use crate::admin::transfer::{Content, Item};
use local_store::LocalStore;

/// The commands that reach keys without naming them.
const ON_UNNAMED_KEYS: [&str; 4] = ["flushall", "flushdb", "swapdb", "sort"];

/// Imports the state that these files make, one after the other.
pub fn import(files: &[Input], target: &mut Target, found: &mut Found) -> Result<(), Failure> {
    let named = match files {
        [base, rest @ ..] if matches!(base.kind, Kind::Rdb | Kind::AofBase) && !rest.is_empty() => {
            named_words(rest)?
        }
        _ => None,
    };
    let (mut store, mut untimed) = (LocalStore::new(found.began), HashSet::new());
    for (number, file) in files.iter().enumerate() {
        let mut reader = file.reader();
        if matches!(file.kind, Kind::Rdb | Kind::AofBase | Kind::AofWithPreamble) {
            let mut put = |target: &mut Target, found: &mut Found, database, item: Item| {
                // A rule writes a time series that no command names.
                let is_series =
                    matches!(&item.value, Content::Elements(it) if it.as_ref().series().is_some());
                if !is_series
                    && named.as_ref().is_some_and(|named| !named.contains(&xxh3_64(&item.key)))
                {
                    return found.import(target, database, &item);
                }
                if let Err(error) = store.load(database, &item) {
                    found.leave_out(format_args!("{}: {error}", abridged(&item.key)));
                }
                Ok(())
            };
            rdb_keys::read(&mut reader, &file.name, target, found, &mut put)?;
            if named.is_some() {
                refuse_commands(&file.name, reader.fill_buf()?)?;
            }
        }
        let is_last = number + 1 == files.len();
        let mut execute = |command: Command| {
            if lacks_timestamp(&command) && untimed.insert(excerpt(&command)) {
                found.leave_out(format_args!(
                    "the timestamps of {}, which the file lacks: its samples become one sample at \
                     the time of the import. Run BGREWRITEAOF first",
                    excerpt(&command)
                ));
            }
            execute(&command, &mut store, found);
        };
        if let cut @ 1.. = read_commands(&mut reader, &file.name, is_last, &mut execute)? {
            let what = "are an incomplete command or transaction";
            let end = format!("the last {cut} bytes of {}, which {what}", file.name);
            if found.may_be_truncated {
                eprintln!("dropped by aof-load-truncated: {end}");
            } else {
                found.leave_out(end);
            }
        }
    }
    // The file of a node's SAVE has a catalog. It comes here if its checksum ends like a line.
    if found.catalog == Catalog::default() {
        found.catalog = store.catalog();
    }
    target.progress = Progress::new();
    store.for_each_item(|database, mut item| {
        if let Content::Elements(hash) = &mut item.value
            && hash.as_ref().has_ended(found.began.0)
        {
            item.deadline = Some(found.began);
        }
        found.import(target, database, &item)
    })
}

/// Fails if these bytes, which follow RDB data that is imported already, begin a command. Redis
/// ignores other bytes there, such as the mark that `redis-cli --rdb -` leaves.
pub fn refuse_commands(name: &str, rest: &[u8]) -> Result<(), Failure> {
    match rest {
        [b'*', b'1'..=b'9', ..] | [b'#', b'T', b'S', ..] => Err(Failure::data(format!(
            "{name}: commands follow the RDB data, which is not marked as the preamble of an AOF"
        ))),
        _ => Ok(()),
    }
}

/// The hashes of all arguments of the commands in these files, and so of their keys. `None` if a
/// command may reach any key.
fn named_words(files: &[Input]) -> Result<Option<HashSet<u64>>, Failure> {
    let (mut words, mut reaches_any) = (HashSet::new(), false);
    for (number, file) in files.iter().enumerate() {
        read_commands(&mut file.reader(), &file.name, number + 1 == files.len(), &mut |command| {
            reaches_any |= ON_UNNAMED_KEYS.iter().any(|name| command.is(0, name));
            // Only the key of the most common command: its values would fill the set.
            let count = if command.is(0, "set") { 1 } else { usize::MAX };
            words.extend(command.words.iter().skip(1).take(count).map(|word| xxh3_64(word)));
        })?;
    }
    Ok((!reaches_any).then_some(words))
}

/// Calls `see` with each command. Returns the length of an incomplete command or transaction at the
/// end, which a crash may leave in the last file. As in Redis, no part of it counts.
fn read_commands(
    reader: &mut impl BufRead,
    name: &str,
    is_last: bool,
    see: &mut dyn FnMut(Command),
) -> Result<u64, Failure> {
    let mut stream = CommandStream::new(0, 0).with_renames(original_name);
    loop {
        match stream.read_unit(reader) {
            Ok(Some(unit)) => unit.commands.into_iter().for_each(&mut *see),
            Ok(None) if is_last || stream.received() == stream.offset() => {
                return Ok(stream.received() - stream.offset());
            }
            Ok(None) => {
                return Err(Failure::data(format!("{name} is cut off, and is not the last file")));
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                let offset = stream.offset();
                return Err(Failure::data(format!(
                    "{name}: byte {offset} of the commands: {error}"
                )));
            }
            Err(error) => return Err(Failure::io(format!("{name}: {error}"))),
        }
    }
}

/// True for a TS.INCRBY or TS.DECRBY that Redis has logged without the time that it had chosen.
fn lacks_timestamp(command: &Command) -> bool {
    let is_timestamp = |at| command.is(at, "timestamp") && !command.is(at + 1, "*");
    (command.is(0, "ts.incrby") || command.is(0, "ts.decrby"))
        && !(3..command.words.len()).any(is_timestamp)
}

/// Executes a command of the file, or names it as left out.
fn execute(command: &Command, store: &mut LocalStore, found: &mut Found) {
    // Old versions have logged SCRIPT LOAD, which changes no data.
    if command.is(0, "script") {
        return;
    }
    let executed = if command.is(0, "function") {
        change_libraries(command, &mut found.libraries)
    } else {
        store.execute(command)
    };
    if let Err(error) = executed {
        found.leave_out(format_args!("{}: {error}", excerpt(command)));
    }
}

/// Does what a FUNCTION command has done to the code of the libraries.
fn change_libraries(command: &Command, libraries: &mut Vec<Vec<u8>>) -> Result<(), String> {
    let last = command.words.last().expect("a command has a name");
    let mut added = Vec::new();
    if command.is(1, "load") {
        added.push(last.clone());
    } else if command.is(1, "delete") {
        libraries.retain(|code| library_name(code) != Some(last));
    } else if command.is(1, "flush") {
        libraries.clear();
    } else if let Some(dump) = command.words.get(2).filter(|_| command.is(1, "restore")) {
        let codes = rdb::payload::restore_libraries(dump).map_err(|error| error.to_string())?;
        added.extend(codes.iter().map(|code| code.to_vec()));
        libraries.retain(|_| !command.is(3, "flush"));
    } else {
        return Err("unknown subcommand".into());
    }
    for code in added {
        libraries.retain(|old| library_name(old) != library_name(&code));
        libraries.push(code);
    }
    Ok(())
}

fn library_name(code: &[u8]) -> Option<&[u8]> {
    split_library(code).ok().map(|(name, _)| name.as_bytes())
}
