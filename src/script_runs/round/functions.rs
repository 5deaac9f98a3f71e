//! Runs FCALL and the subcommands of FUNCTION inside a *round*, the optimistic transaction that a
//! batch of scripts shares.
//!
//! These steps use the transaction's view of the libraries, so a run counts only if the libraries
//! are unchanged when its entry is applied. Names and limits that are checked here therefore also
//! hold in the log.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::libraries::{
    BYTES_MAX, FUNCTIONS_MAX, Function, LIBRARIES_MAX, Libraries, Library, LibraryChange,
};
use nodesync_base::types::{Database, Metadata, Rejected};
use nodesync_commands::rdb::payload;
use nodesync_lua::{Call, Declared, Engine, Resp};
use nodesync_protocol::{Caller, LibraryStep, Permits, Reply, ScriptCall, script_reply};

use super::invocation::Callee;
use super::{Round, WRITE_FLAG};
use crate::host::{Interrupted, ScriptTask};

/// The longest name of a library or a function.
const NAME_BYTES_MAX: usize = 256;

/// Why a step changes no library.
enum LibraryError {
    /// The step gets this error reply.
    Refused(Reply),
    Interrupted(Interrupted),
}

/// Changes of the libraries that are not in the transaction yet, and the libraries after them.
struct LibraryDraft {
    changes: Vec<LibraryChange>,
    /// The first change copies them.
    result: Arc<Libraries>,
}

impl Round {
    /// Finds a function, and runs it if its flags allow that.
    pub(super) fn call_function(
        &self,
        engine: &mut Engine,
        call: &ScriptCall,
        caller: &mut Caller,
    ) -> Result<Reply, Interrupted> {
        // No log checks the libraries of a transaction across groups, so they must be recent.
        self.with(
            |workspace| {
                if workspace.speculating.is_some() { workspace.check_fresh() } else { Ok(()) }
            },
        )?;
        let libraries = self.with(|it| it.transaction.libraries());
        let Some((library, function)) = libraries.function(call.script()) else {
            return Ok(Reply::error("ERR Function not found"));
        };
        let may_write = !function.has_flag("no-writes");
        if may_write && call.is_read_only {
            return Ok(Reply::error(WRITE_FLAG));
        }
        if may_write && caller.memory_is_full() {
            if !function.has_flag("allow-oom") {
                return Ok(Reply::Unserved(caller.oom_reason().into()));
            }
            // At `maxmemory` a client has its round to itself, so no other client gets this
            // allowance.
            self.with(|it| it.transaction.allow_oom());
        }
        let sha = library.sha[..].try_into().unwrap_or_else(|_| nodesync_lua::sha(&library.code));
        let permits = Permits { may_write, may_grow: true };
        let callee = Callee { sha: &sha, text: &library.code, function: Some(&function.name[..]) };
        let result = self.invoke(engine, callee, call, caller, permits)?;
        self.with(|workspace| workspace.keep_result(result))
    }

    /// Runs a subcommand of FUNCTION.
    pub(super) fn library_step(
        &self,
        engine: &mut Engine,
        step: &LibraryStep,
        caller: &mut Caller,
    ) -> Result<Reply, Interrupted> {
        let libraries = self.with(|it| it.transaction.libraries());
        let (reply, bytes) = match step {
            LibraryStep::List { pattern, with_code } => {
                (list(&libraries, pattern.as_deref(), *with_code), libraries.memory())
            }
            // An older node could not restore the payload of Redis.
            LibraryStep::Dump if !caller.level.rules().has_rdb_payloads => {
                (Reply::Bulk(libraries.dump()), libraries.memory())
            }
            LibraryStep::Dump => {
                let codes = libraries.iter().map(|library| &library.code[..]);
                (Reply::Bulk(payload::dump_libraries(codes)), libraries.memory())
            }
            _ if self.with(|it| it.transaction.refuses_writes()) => {
                self.with(|it| it.check_fresh())?;
                (Reply::Unserved(Rejected::ReadOnly.into()), 0)
            }
            step => {
                let mut draft =
                    LibraryDraft { changes: Vec::new(), result: Arc::clone(&libraries) };
                match self.draft(engine, step, caller, &mut draft) {
                    Ok(_) if !self.admits_libraries(caller, &libraries, &draft.result) => {
                        self.with(|it| it.check_fresh())?;
                        (Reply::error(Reply::TOO_MANY_SCRIPTS), 0)
                    }
                    Ok(reply) => {
                        self.with(|workspace| {
                            workspace.transaction.change_libraries(draft.changes, draft.result)
                        });
                        (reply, 0)
                    }
                    Err(LibraryError::Refused(reply)) => (reply, 0),
                    Err(LibraryError::Interrupted(interrupted)) => return Err(interrupted),
                }
            }
        };
        self.with(|workspace| workspace.count_result(bytes)).map(|()| reply)
    }

    /// True if `maxmemory-scripts` lets the libraries change from `before` to `after`.
    fn admits_libraries(&self, caller: &Caller, before: &Libraries, after: &Libraries) -> bool {
        let growth = after.memory().saturating_sub(before.memory());
        growth == 0 || self.admits_script(caller, &after.digest().to_le_bytes(), growth)
    }

    /// Drafts the changes of a step, and returns its reply.
    fn draft(
        &self,
        engine: &mut Engine,
        step: &LibraryStep,
        caller: &mut Caller,
        draft: &mut LibraryDraft,
    ) -> Result<Reply, LibraryError> {
        match step {
            LibraryStep::Load { code, replaces } => {
                let name = name_of(code)?;
                if !replaces && draft.result.get(name).is_some() {
                    return Err(refused(format!("Library '{name}' already exists")));
                }
                draft.put(self.declare(engine, code, caller)?)?;
                return Ok(Reply::bulk(name.as_bytes()));
            }
            LibraryStep::Restore { codes, replaces, flushes } => {
                if *flushes {
                    draft.add(LibraryChange::Flush);
                }
                // Delete all replaced libraries first: a function may have moved from one library
                // to another.
                for code in codes.iter().filter(|_| *replaces) {
                    draft.add(LibraryChange::Delete(name_of(code)?.into()));
                }
                self.restore(engine, codes, caller, draft)?;
            }
            LibraryStep::Delete(name) => {
                let library = str::from_utf8(name).ok().and_then(|name| draft.result.get(name));
                let name = library.ok_or_else(|| refused("Library not found".into()))?.name.clone();
                draft.add(LibraryChange::Delete(name));
            }
            LibraryStep::Flush => draft.add(LibraryChange::Flush),
            LibraryStep::List { .. } | LibraryStep::Dump => unreachable!("they change nothing"),
        }
        Ok(Reply::OK)
    }

    /// Drafts the libraries of FUNCTION RESTORE. Together they have the time limit of one script.
    fn restore(
        &self,
        engine: &mut Engine,
        codes: &[Bytes],
        caller: &mut Caller,
        draft: &mut LibraryDraft,
    ) -> Result<(), LibraryError> {
        let begun = self.node.now();
        for code in codes {
            let name = name_of(code)?;
            if draft.result.get(name).is_some() {
                return Err(refused(format!("Library {name} already exists")));
            }
            if self.node.now().since(begun) > self.node.time_limit() {
                return Err(refused("FUNCTION RESTORE timeout: see script-time-limit".into()));
            }
            draft.put(self.declare(engine, code, caller)?)?;
        }
        Ok(())
    }

    /// Runs the top level of a library, which registers its functions.
    fn declare(
        &self,
        engine: &mut Engine,
        code: &Bytes,
        caller: &mut Caller,
    ) -> Result<Library, LibraryError> {
        // A transaction may have queued the step while there was memory.
        if caller.memory_is_full() {
            return Err(LibraryError::Refused(Reply::Unserved(caller.oom_reason().into())));
        }
        let sha = nodesync_lua::sha(code);
        let permits = Permits { may_write: false, may_grow: false };
        let declared =
            self.hosted(ScriptTask::Load, caller, Database::ZERO, permits, |seed, host| {
                engine.declare(&Call { sha: &sha, text: code, keys: &[], args: &[], seed }, host)
            });
        let function = |Declared { name, description, flags }| Function {
            name,
            description: description.map(Bytes::from),
            flags,
        };
        let declared = declared.map_err(LibraryError::Interrupted)?.map_err(of_script)?;
        let functions = declared.into_iter().map(function).collect();
        let (name, sha) = (name_of(code)?.into(), Bytes::copy_from_slice(&sha));
        Ok(Library { name, code: code.clone(), sha, functions })
    }
}

impl LibraryDraft {
    fn add(&mut self, change: LibraryChange) {
        Arc::make_mut(&mut self.result).change(&change);
        self.changes.push(change);
    }

    /// Adds a library, unless a name is too long or taken, or the libraries exceed their limits.
    fn put(&mut self, library: Library) -> Result<(), LibraryError> {
        // Many programs load their library at each start, which must not copy all other libraries.
        if self.result.get(&library.name) == Some(&library) {
            return Ok(());
        }
        let names = library.functions.iter().map(|function| &function.name);
        if names.chain([&library.name]).any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(refused(format!("a name is longer than {NAME_BYTES_MAX} bytes")));
        }
        if let Some(function) = self.result.rival(&library) {
            return Err(refused(format!("Function {} already exists", function.name)));
        }
        self.add(LibraryChange::Put(library));
        self.result.fit().then_some(()).ok_or_else(|| {
            refused(format!(
                "limit reached: there may be {LIBRARIES_MAX} libraries with {FUNCTIONS_MAX} \
                 functions and {} MB in all",
                BYTES_MAX >> 20
            ))
        })
    }
}

fn refused(text: String) -> LibraryError {
    LibraryError::Refused(Reply::error(format!("ERR {text}")))
}

fn of_script(error: Vec<u8>) -> LibraryError {
    LibraryError::Refused(script_reply(Resp::Error(error)))
}

fn name_of(code: &[u8]) -> Result<&str, LibraryError> {
    nodesync_lua::split_library(code).map(|(name, _)| name).map_err(of_script)
}

/// The reply to FUNCTION LIST. As in Redis, the pattern matches in upper and lower case.
fn list(libraries: &Libraries, pattern: Option<&[u8]>, with_code: bool) -> Reply {
    let glob = pattern.map(|pattern| Glob::new(&pattern.to_ascii_lowercase()));
    let is_wanted = |library: &&Library| {
        glob.as_ref().is_none_or(|glob| glob.matches(library.name.to_ascii_lowercase().as_bytes()))
    };
    let map = |fields: Vec<(&'static str, Reply)>| {
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    };
    let function = |Function { name, description, flags }: &Function| {
        map(vec![
            ("name", Reply::text(name.clone())),
            ("description", description.as_deref().map_or(Reply::Null, Reply::bulk)),
            ("flags", Reply::Set(flags.iter().cloned().map(Reply::Status).collect())),
        ])
    };
    let library = |library: &Library| {
        let mut fields = vec![
            ("library_name", Reply::text(library.name.clone())),
            ("engine", Reply::text("LUA")),
            ("functions", Reply::Array(library.functions.iter().map(function).collect())),
        ];
        fields.extend(with_code.then(|| ("library_code", Reply::bulk(&library.code))));
        map(fields)
    };
    Reply::Array(libraries.iter().filter(is_wanted).map(library).collect())
}
