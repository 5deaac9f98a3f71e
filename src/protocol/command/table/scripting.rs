//! The command table's rows for Lua scripts (EVAL, SCRIPT) and functions (FCALL, FUNCTION).
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files. A `Script` handler parses a command for the Lua
//! interpreter. A `Connection` handler does not wait for the interpreter.

use Handler::{Catalog, Connection, Script};
use nodesync_commands::table::{KeySpec, counted, spec};

use super::{ABOUT, NO_KEY};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, functions as fun, scripting as scr};

const HELP: &str = "Returns helpful text about the different subcommands.";
const LOAD: &str = "write denyoom noscript";
const SCRIPT: &str = "noscript stale skip_monitor no_mandatory_keys movablekeys";
const KEYS: &[KeySpec] = &[counted(2, "RW access update")];
const READ_KEYS: &[KeySpec] = &[counted(2, "RO access")];

#[rustfmt::skip]
pub static SCRIPTING: &[CommandSpec] = &[
    spec("eval", -3, SCRIPT, KEYS, Script(scr::eval), "scripting",
        "Runs a Lua script.").syntax("script numkeys [key...] [arg...]"),
    spec("eval_ro", -3, SCRIPT, READ_KEYS, Script(scr::eval_ro), "scripting",
        "Runs a Lua script that only reads.").syntax("script numkeys [key...] [arg...]"),
    spec("evalsha", -3, SCRIPT, KEYS, Script(scr::evalsha), "scripting",
        "Runs a known script by its SHA-1.").syntax("sha1 numkeys [key...] [arg...]"),
    spec("evalsha_ro", -3, SCRIPT, READ_KEYS, Script(scr::evalsha_ro), "scripting",
        "Runs a known script that only reads.").syntax("sha1 numkeys [key...] [arg...]"),
    spec("fcall", -3, SCRIPT, KEYS, Script(fun::fcall), "scripting",
        "Runs a function.").syntax("function numkeys [key...] [arg...]"),
    spec("fcall_ro", -3, SCRIPT, READ_KEYS, Script(fun::fcall_ro), "scripting",
        "Runs a function that only reads.").syntax("function numkeys [key...] [arg...]"),
    spec("function", -2, "", NO_KEY, Catalog(cat::help), "scripting",
        "Groups the commands about functions.").categories(""),
    spec("script", -2, "", NO_KEY, Catalog(cat::help), "scripting",
        "Groups the commands about scripts.").categories(""),
];

#[rustfmt::skip]
pub static FUNCTION: &[CommandSpec] = &[
    spec("function|delete", 3, "write noscript", NO_KEY, Script(fun::delete), "scripting",
        "Deletes a library and its functions.").syntax("library-name"),
    spec("function|dump", 2, "noscript", NO_KEY, Script(fun::dump), "scripting",
        "Returns all libraries as a payload for FUNCTION RESTORE."),
    spec("function|flush", -2, "write noscript", NO_KEY, Script(fun::flush), "scripting",
        "Deletes all libraries.").syntax("[ASYNC|SYNC]"),
    spec("function|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "scripting", HELP),
    spec("function|kill", 2, "noscript allow_busy", NO_KEY, Connection(fun::kill), "scripting",
        "Ends the function that runs at this node, without any effect."),
    spec("function|list", -2, "noscript", NO_KEY, Script(fun::list), "scripting",
        "Returns the libraries and their functions.")
        .syntax("[LIBRARYNAME library-name-pattern] [WITHCODE]"),
    spec("function|load", -3, LOAD, NO_KEY, Script(fun::load), "scripting",
        "Gives all nodes a library, and returns its name.").syntax("[REPLACE] function-code"),
    spec("function|restore", -3, LOAD, NO_KEY, Script(fun::restore), "scripting",
        "Loads the libraries in a payload of FUNCTION DUMP.")
        .syntax("serialized-value [FLUSH|APPEND|REPLACE]"),
    spec("function|stats", 2, "noscript allow_busy", NO_KEY, Connection(fun::stats), "scripting",
        "Returns the function that runs at this node, and the number of functions."),
];

#[rustfmt::skip]
pub static SCRIPTS: &[CommandSpec] = &[
    spec("script|exists", -3, "noscript", NO_KEY, Script(scr::exists), "scripting",
        "Returns 1 for each known script.").syntax("sha1..."),
    spec("script|flush", -2, "noscript", NO_KEY, Script(scr::flush), "scripting",
        "Makes all nodes forget all scripts.").syntax("[ASYNC|SYNC]"),
    spec("script|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "scripting", HELP),
    spec("script|kill", 2, "noscript allow_busy", NO_KEY, Connection(scr::kill), "scripting",
        "Ends the script that runs at this node, without any effect."),
    spec("script|load", 3, "noscript stale", NO_KEY, Script(scr::load), "scripting",
        "Makes a script known to all nodes, and returns its SHA-1.").syntax("script"),
    spec("script|show", 3, "noscript", NO_KEY, Script(scr::show), "scripting",
        "Returns the text of a known script.").syntax("sha1"),
];
