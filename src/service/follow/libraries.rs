//! Translates the FUNCTION commands of a source (the Redis that the cluster follows) into changes
//! for the log.
//!
//! The source sends only a library's code, but the log also holds the functions that the library
//! registers. So the leader runs the top level of the code to find them. The source has checked
//! already that no two libraries share a name.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use nodesync_base::types::libraries::{Function, Library, LibraryChange};
use nodesync_lua::{Call, CallReply, CallWords, Declared, Engine, Host, Stopped};
use nodesync_protocol::LibraryStep;

/// The most memory of a library's top level.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// A top level is stopped after this many calls of [`Host::check_interrupt`]: about a second, twice
/// the time that Redis allows. It is a count because this crate has no clock.
const TURNS_MAX: u32 = 100_000;

/// The changes that a subcommand of FUNCTION has made at the source. An error says why a library
/// cannot be loaded here.
pub fn changes_of(step: &LibraryStep) -> Result<Vec<LibraryChange>, String> {
    Ok(match step {
        LibraryStep::Load { code, .. } => vec![LibraryChange::Put(declare(code)?)],
        LibraryStep::Restore { codes, flushes, .. } => {
            let libraries = codes.iter().map(declare).collect::<Result<Vec<_>, _>>()?;
            let mut changes = Vec::from_iter(flushes.then_some(LibraryChange::Flush));
            // Delete all old versions first: a function may have moved from one library to another.
            changes.extend(
                libraries.iter().map(|library| LibraryChange::Delete(library.name.clone())),
            );
            changes.extend(libraries.into_iter().map(LibraryChange::Put));
            changes
        }
        LibraryStep::Delete(name) => {
            vec![LibraryChange::Delete(String::from_utf8_lossy(name).into_owned())]
        }
        LibraryStep::Flush => vec![LibraryChange::Flush],
        LibraryStep::List { .. } | LibraryStep::Dump => Vec::new(),
    })
}

/// Runs the top level of a library, to learn which functions it registers.
fn declare(code: &Bytes) -> Result<Library, String> {
    let text = |error: Vec<u8>| String::from_utf8_lossy(&error).into_owned();
    let (name, _) = nodesync_lua::split_library(code).map_err(text)?;
    let failed = |reason: String| format!("cannot load the library '{name}': {reason}");
    let sha = nodesync_lua::sha(code);
    let call = Call { sha: &sha, text: code, keys: &[], args: &[], seed: 0 };
    let host: Rc<RefCell<dyn Host>> = Rc::new(RefCell::new(TopLevel { turns: 0 }));
    let declared = Engine::new(MEMORY_BYTES_MAX).declare(&call, &host);
    let declared = declared.map_err(|_| failed("it takes too long or too much memory".into()))?;
    let function = |Declared { name, description, flags }| Function {
        name,
        description: description.map(Bytes::from),
        flags,
    };
    let functions = declared.map_err(text).map_err(failed)?.into_iter().map(function).collect();
    let (name, sha) = (name.to_owned(), Bytes::copy_from_slice(&sha));
    Ok(Library { name, code: code.clone(), sha, functions })
}

/// The Lua host for the top level of a library, which may call no command.
struct TopLevel {
    turns: u32,
}

impl Host for TopLevel {
    fn call(&mut self, _: &CallWords) -> Result<CallReply, Stopped> {
        Err(Stopped)
    }

    fn may_call(&mut self, _: &CallWords) -> Result<bool, String> {
        Ok(false)
    }

    /// The source has logged the message already.
    fn log(&mut self, _: u8, _: &[u8]) {}

    fn seconds(&mut self) -> f64 {
        0.0
    }

    fn check_interrupt(&mut self) -> Result<(), Stopped> {
        self.turns += 1;
        (self.turns <= TURNS_MAX).then_some(()).ok_or(Stopped)
    }
}
