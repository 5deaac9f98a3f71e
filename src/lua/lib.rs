//! The interpreter of Redis scripts: Luau, dressed as the Lua 5.1 of Redis.
//!
//! An [`Engine`] runs a script against a [`Host`], which carries out its commands and says when it
//! must end. This crate knows no store, no clock and no source of chance: all three are inputs.
//! Begin with `engine.rs`, which follows one run from its start to its reply.
//!
//! | file | job |
//! |---|---|
//! | `engine` | the Lua state, and a run from start to reply |
//! | `cache` | the compiled scripts |
//! | `run` | what belongs to one run: its host, and its bounds of time and memory |
//! | `vm` | calls between Rust and Lua, with their values on Luau's stack |
//! | `source`, `varargs`, `shebang` | the text of a script to bytecode and flags |
//! | `lua51` | whether Redis could parse a library too |
//! | `prelude.lua` | the globals that a script sees, and how it sees errors |
//! | `functions`, `functions.lua` | libraries of functions, for FUNCTION LOAD and FCALL |
//! | `suspension.lua` | suspends a script at a command whose reply its host does not have yet |
//! | `call`, `reply` | the words of a command and its reply; that reply as a value of Lua |
//! | `convert`, `number` | values of Lua as those of the Redis protocol |
//! | `isolated` | a run in the engine of another process |
//! | `version` | the version of Redis that scripts see |
//! | `library` | functions in Rust: `redis`, `cjson`, `cmsgpack`, `bit`, `struct` |
//!
//! All scripts of an engine share one Lua state, because a new one costs as much as 200 short runs.
//! They cannot reach each other: every table that outlives a run is read-only, and every setting
//! starts afresh with each run.
//!
//! A run depends on its inputs alone, except where a script looks at the heap: its size, the
//! address of a table or function in `tostring`, and the order of keys that are such values.

#![warn(clippy::unwrap_used)]

mod cache;
mod call;
mod convert;
mod engine;
mod functions;
mod isolated;
mod json_settings;
mod library;
mod lua51;
mod number;
mod random;
mod reply;
mod run;
mod shebang;
mod source;
#[cfg(test)]
mod tests;
mod varargs;
mod version;
mod vm;

use sha1::{Digest, Sha1};

pub use call::{CallReply, CallWords, ItemSink, ReplyItem, ReplyItems};
pub use engine::Engine;
pub use functions::{Declared, split_library};
pub use isolated::{Channel, Invocation, Isolated};
pub use lua51::{first_luau_line, first_server_line};
pub use version::{redis_version, set_redis_version};

/// The stack that a thread needs to run any script. Luau, its compiler and the libraries recurse.
pub const STACK_BYTES_MIN: usize = 8 << 20;

/// How the message of a text that does not compile begins, as in Redis.
const COMPILE_ERROR: &str = "Error compiling";

/// The result of a script, as a value of the Redis protocol.
#[derive(Clone, Debug, PartialEq)]
pub enum Resp {
    /// A simple string, such as `OK`.
    Status(Vec<u8>),
    /// An error without its `-`. The first word is the code.
    Error(Vec<u8>),
    /// An integer.
    Integer(i64),
    /// A string of any bytes.
    Bulk(Vec<u8>),
    /// No value.
    Null,
    /// Values in order.
    Array(Vec<Resp>),
    /// A floating-point number (RESP3).
    Double(f64),
    /// True or false (RESP3).
    Boolean(bool),
    /// Keys with their values (RESP3).
    Map(Vec<(Resp, Resp)>),
    /// Values without an order (RESP3).
    Set(Vec<Resp>),
    /// The digits of an integer of any size (RESP3).
    BigNumber(Vec<u8>),
    /// A text to be shown as it is (RESP3).
    Verbatim {
        /// The kind of text, such as `txt`.
        format: [u8; 3],
        /// The text itself.
        text: Vec<u8>,
    },
}

/// The host ends the run. The script cannot catch this, and the host is not called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

/// The world outside of a script.
pub trait Host {
    /// Carries out a command of `redis.call` or `redis.pcall`.
    fn call(&mut self, words: &CallWords) -> Result<CallReply, Stopped>;

    /// Carries out a command at which the script can be suspended. `None` suspends it, and it calls
    /// the same command again after [`Engine::resume`].
    fn try_call(&mut self, words: &CallWords) -> Result<Option<CallReply>, Stopped> {
        self.call(words).map(Some)
    }

    /// Answers `redis.acl_check_cmd`. The error is the text, without a code, for an unknown command
    /// or a wrong number of arguments.
    fn may_call(&mut self, words: &CallWords) -> Result<bool, String>;

    /// Takes a message of `redis.log`. Levels go from 0 (debug) to 3 (warning).
    fn log(&mut self, level: u8, message: &[u8]);

    /// Takes the memory that the run holds or is about to allocate. Returns the most that it may
    /// hold now. It is called at the start, and then as that memory grows and as time passes.
    fn reserve_memory(&mut self, _bytes: usize) -> usize {
        usize::MAX
    }

    /// The addresses that `ulimit` left to the process at the latest reservation, in bytes.
    fn free_addresses(&self) -> usize {
        usize::MAX
    }

    /// Answers `os.clock`.
    fn seconds(&mut self) -> f64;

    /// Decides whether a script that computes may go on.
    ///
    /// It is asked after 1,000 calls, returns and turns of loops, and sooner the more memory the
    /// script holds. So it must be cheap.
    fn check_interrupt(&mut self) -> Result<(), Stopped>;
}

/// Why a run has no reply. A script can catch none of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Aborted {
    /// The host returned [`Stopped`].
    Stopped,
    /// The script needed more memory than its bound, or than the host has granted.
    OutOfMemory,
    /// The allocator had no block for a long string.
    AllocationFailed,
    /// The host has suspended the script. Resume it, or drop its engine.
    Suspended,
}

/// A script with its inputs.
pub struct Call<'a> {
    /// The [`sha`] of `text`.
    pub sha: &'a [u8; 40],
    /// The source, with its shebang if it has one.
    pub text: &'a [u8],
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub args: &'a [&'a [u8]],
    /// The seed of `math.random`.
    pub seed: u64,
}

/// What the first line of a script declares: `#!lua flags=no-writes,allow-oom`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// The script has such a line, with or without flags.
    pub has_shebang: bool,
    /// The script promises not to write.
    pub no_writes: bool,
    /// The script may run while the store is full.
    pub allow_oom: bool,
}

/// Returns whether the first line of a script promises that it does not write.
pub fn has_no_writes(text: &[u8]) -> bool {
    shebang::split(text).is_ok_and(|(flags, _)| flags.no_writes)
}

/// Returns whether an error reply says that its script does not compile.
pub fn is_compile_error(error: &str) -> bool {
    error.strip_prefix("ERR ").is_some_and(|message| message.starts_with(COMPILE_ERROR))
}

/// Returns the name of a script: the SHA-1 of its text in lower-case hex.
pub fn sha(text: &[u8]) -> [u8; 40] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut hex = [0; 40];
    for ([high, low], byte) in hex.as_chunks_mut().0.iter_mut().zip(Sha1::digest(text)) {
        *high = DIGITS[usize::from(byte >> 4)];
        *low = DIGITS[usize::from(byte & 15)];
    }
    hex
}
