//! Compiling a script takes twenty times as long as a short run, so an engine keeps its compiled
//! scripts. Their memory is bounded, because some programs make a new text for each call.
//!
//! A full cache drops the script whose SHA-1 follows that of the new one, which is a random script.
//! Dropping the oldest one would miss on every call of a client that cycles through more scripts
//! than fit.

use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{Lua, RegistryKey};

use super::Flags;

/// The cache may always take this much.
pub const BYTES_MIN: usize = 8 << 20;

/// About the memory of a compiled script beside its bytecode.
pub const SCRIPT_BYTES: usize = 512;

/// The SHA-1 of a text, and whether the text is compiled as a library.
pub type ScriptName = ([u8; 40], bool);

/// A compiled text.
#[derive(Clone)]
pub struct Script {
    pub function: Rc<RegistryKey>,
    pub flags: Flags,
}

/// The compiled scripts of one Lua state.
#[derive(Default)]
pub struct Cache {
    /// Each script with its memory.
    scripts: BTreeMap<ScriptName, (Script, usize)>,
    bytes: usize,
    /// The memory of the scripts that were dropped since the last full collection.
    dropped_bytes: usize,
}

impl Cache {
    pub fn get(&self, name: &ScriptName) -> Option<&Script> {
        self.scripts.get(name).map(|(script, _)| script)
    }

    /// About the memory of all scripts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a script whose bytecode has this length.
    pub fn insert(&mut self, name: ScriptName, script: Script, bytecode_len: usize) {
        let bytes = bytecode_len + SCRIPT_BYTES;
        self.bytes += bytes;
        self.scripts.insert(name, (script, bytes));
    }

    /// Drops the scripts from this name on, until the cache takes at most `bytes_max`.
    pub fn shrink(&mut self, lua: &Lua, from: &ScriptName, bytes_max: usize) -> mlua::Result<()> {
        while self.bytes > bytes_max {
            let next = self.scripts.range(*from..).chain(&self.scripts).next();
            let Some((&name, &(_, bytes))) = next else { break };
            self.scripts.remove(&name);
            self.bytes -= bytes;
            self.dropped_bytes += bytes;
        }
        // A collection visits all cached scripts, so it must free a fixed share of them.
        if self.dropped_bytes > self.bytes / 4 {
            self.dropped_bytes = 0;
            lua.expire_registry_values();
            lua.gc_collect()?;
        }
        Ok(())
    }
}
