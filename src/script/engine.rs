//! The Lua state, the cache of compiled scripts, and a run from its start to its reply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};

use super::convert::{self, Tags};
use super::functions::{self, Declared, split_library};
use super::run::Run;
use super::{Aborted, COMPILE_ERROR, Call, Flags, Host, Resp, library, shebang, source};

/// The cache holds at most this many scripts,
const CACHE_SCRIPTS_MAX: usize = 2000;
/// and this much bytecode beside the newest script.
const CACHE_BYTES_MAX: usize = 8 << 20;

/// A run that leaves more than this in the heap is followed by a full collection.
const LEFTOVER_BYTES_MAX: usize = 1 << 20;

/// The most memory of a key or an argument in Lua, beside its bytes.
const INPUT_BYTES: usize = 128;

/// Compiles and runs scripts, one at a time.
pub struct Engine {
    memory_bytes_max: usize,
    machine: Option<Machine>,
}

impl Engine {
    /// Makes an engine in which each run may use `memory_bytes_max`. The Lua state is made at the
    /// first use.
    pub fn new(memory_bytes_max: usize) -> Engine {
        Engine { memory_bytes_max, machine: None }
    }

    /// Changes the memory that each run may use. Its result may take as much again.
    pub fn set_memory_limit(&mut self, bytes_max: usize) {
        self.memory_bytes_max = bytes_max;
    }

    /// Compiles a script into the cache. Returns the flags of its shebang, or the error reply.
    pub fn compile(&mut self, sha: &[u8; 40], text: &[u8]) -> Result<Flags, Vec<u8>> {
        self.machine().script(sha, text, false).map(|script| script.flags)
    }

    /// Runs a script, and compiles it first if it is not in the cache.
    ///
    /// An error of the script itself is `Ok(Resp::Error)`. The caller must not hold a borrow of
    /// `host`, and its thread needs a stack of [`STACK_BYTES_MIN`](super::STACK_BYTES_MIN).
    pub fn run(&mut self, call: &Call<'_>, host: &Rc<RefCell<dyn Host>>) -> Result<Resp, Aborted> {
        self.execute(call, Entry::Script, host)
    }

    /// Runs the top level of the library in `call`, as [`Engine::run`] does with a script. Returns
    /// its functions, or the error reply.
    pub fn declare(
        &mut self,
        call: &Call<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Result<Result<Vec<Declared>, Vec<u8>>, Aborted> {
        self.execute(call, Entry::TopLevel, host).map(functions::declared)
    }

    /// The same, and then runs the function that it registers under this very `name`.
    pub fn run_function(
        &mut self,
        call: &Call<'_>,
        name: &str,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Result<Resp, Aborted> {
        self.execute(call, Entry::Function(name), host)
    }

    fn execute(
        &mut self,
        call: &Call<'_>,
        entry: Entry<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Result<Resp, Aborted> {
        let bytes_max = self.memory_bytes_max;
        let machine = self.machine();
        let function = match machine.script(call.sha, call.text, entry != Entry::Script) {
            Ok(script) => script.function.clone(),
            Err(reply) => return Ok(Resp::Error(convert::one_line(reply))),
        };
        // The bound comes on top of the cache, which therefore takes nothing from a script.
        let Machine { lua, run, .. } = &*machine;
        let bytes_before = lua.used_memory();
        let outcome = run
            .begin(lua, host, call.seed, bytes_max)
            .and_then(|()| machine.call(&function, call, entry));
        let outcome = match (run.end(lua), outcome) {
            (Some(reason), _) => Err(reason),
            (None, Ok(reply)) => Ok(reply),
            (None, Err(mlua::Error::MemoryError(_))) => Err(Aborted::OutOfMemory),
            (None, Err(error)) => Ok(Resp::Error(error_reply(&error.to_string()))),
        };
        // A failed allocation may have hit Luau or `mlua` anywhere. A new state is the safe side.
        if outcome == Err(Aborted::OutOfMemory) || !machine.tidy_up(bytes_before) {
            self.machine = None;
        }
        outcome
    }

    /// The memory of the Lua state with its compiled scripts, in bytes. 0 while there is none.
    pub fn used_bytes(&self) -> usize {
        self.machine.as_ref().map_or(0, |machine| machine.lua.used_memory())
    }

    fn machine(&mut self) -> &mut Machine {
        self.machine.get_or_insert_with(|| Machine::new().expect("the prelude runs without bounds"))
    }
}

fn error_reply(text: &str) -> Vec<u8> {
    convert::one_line(format!("ERR {text}").into_bytes())
}

/// The part of a text that a run executes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry<'a> {
    Script,
    /// The top level of a library.
    TopLevel,
    /// The function of a library with this name.
    Function(&'a str),
}

struct Script {
    function: Function,
    flags: Flags,
}

/// A Lua state in which the prelude has run.
struct Machine {
    /// By SHA-1, and by whether the text is compiled as a library.
    cache: BTreeMap<([u8; 40], bool), Script>,
    cache_bytes: usize,
    /// The read-only globals of all scripts.
    globals: Table,
    /// The results of `functions.lua`.
    library_globals: Table,
    declare: Function,
    call_function: Function,
    /// The names `KEYS` and `ARGV`.
    input_names: [LuaString; 2],
    /// Luau's `xpcall`, and the prelude's handler for errors that a script does not catch.
    xpcall: Function,
    report: Function,
    tags: Tags,
    run: Rc<Run>,
    lua: Lua,
}

impl Machine {
    fn new() -> mlua::Result<Machine> {
        // The prelude chooses from these what a script gets.
        let libraries =
            StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let run = Rc::new(Run::default());
        let globals = lua.create_table()?;
        let natives = library::install(&lua, &run, &globals)?;
        // No script reaches Luau's own globals, so the prelude may use its fast built-in calls.
        lua.globals().set_safeenv(true);
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let report = prelude.call((&globals, natives))?;
        // Under the prelude's name, so that errors skip its lines too.
        let functions = lua.load(include_str!("functions.lua")).set_name("=prelude");
        let (library_globals, declare, call_function) = functions.call(&globals)?;
        let shared = Rc::clone(&run);
        lua.set_interrupt(move |lua| shared.safepoint(lua).map(|()| VmState::Continue));
        Ok(Machine {
            cache: BTreeMap::new(),
            cache_bytes: 0,
            globals,
            library_globals,
            declare,
            call_function,
            input_names: [lua.create_string("KEYS")?, lua.create_string("ARGV")?],
            xpcall: lua.globals().get("xpcall")?,
            report,
            tags: Tags::new(&lua)?,
            run,
            lua,
        })
    }

    fn script(
        &mut self,
        sha: &[u8; 40],
        text: &[u8],
        is_library: bool,
    ) -> Result<&Script, Vec<u8>> {
        let key = (*sha, is_library);
        if !self.cache.contains_key(&key) {
            let (flags, text) = match is_library {
                true => (Flags::default(), split_library(text)?.1),
                false => shebang::split(text)?,
            };
            let (kind, name, globals) = match is_library {
                true => ("function", "user_function", self.library_globals.clone()),
                false => ("script (new function)", "user_script", self.globals.clone()),
            };
            let failed =
                |problem| error_reply(&format!("{COMPILE_ERROR} {kind}: {name}:{problem}"));
            let bytecode = source::compile(text).map_err(failed)?;
            // Start again when it is full: the few scripts in frequent use come back at once.
            if self.cache.len() >= CACHE_SCRIPTS_MAX || self.cache_bytes > CACHE_BYTES_MAX {
                self.cache.clear();
                self.cache_bytes = 0;
                self.lua.gc_collect().map_err(|error| error_reply(&error.to_string()))?;
            }
            let function = source::load(&self.lua, &bytecode, name, globals)
                .map_err(|error| error_reply(&error.to_string()))?;
            self.cache_bytes += bytecode.len();
            self.cache.insert(key, Script { function, flags });
        }
        Ok(&self.cache[&key])
    }

    fn call(&self, function: &Function, call: &Call<'_>, entry: Entry<'_>) -> mlua::Result<Resp> {
        let array = |items: &[&[u8]]| {
            let strings = items.iter().map(LuaString::wrap);
            let bytes = items.iter().map(|item| item.len() + INPUT_BYTES).sum();
            let make = || self.lua.create_sequence_from(strings).map(Value::Table);
            self.run.allocate(&self.lua, bytes, make)
        };
        let (keys, args) = (array(call.keys)?, array(call.args)?);
        let (has_returned, value): (bool, Value) = match entry {
            Entry::Script => {
                self.run.allocate(&self.lua, 0, || self.set_inputs([keys, args]))?;
                self.xpcall.call((function, &self.report))?
            }
            Entry::TopLevel => self.xpcall.call((&self.declare, &self.report, function))?,
            Entry::Function(name) => {
                // It must not see the inputs of another client's script.
                self.set_inputs([Value::Nil, Value::Nil])?;
                self.xpcall.call((&self.call_function, &self.report, function, name, keys, args))?
            }
        };
        if has_returned {
            return convert::to_resp(&self.lua, &self.run, &self.tags, &value);
        }
        let Value::Table(report) = value else {
            // The handler itself has failed.
            return Err(match value.to_string()? {
                text if text == library::OUT_OF_MEMORY => mlua::Error::MemoryError(text),
                text => mlua::Error::runtime(text),
            });
        };
        let mut text = report.raw_get::<LuaString>("text")?.as_bytes().to_vec();
        let name = if let Entry::Function(name) = entry { name.as_bytes() } else { call.sha };
        if entry == Entry::TopLevel {
            text.splice(..0, *b"ERR Error registering functions: ");
        } else if let Some(place) = report.raw_get::<Option<LuaString>>("place")? {
            text.extend([b" script: ", name, b", on @", &place.as_bytes(), b"."].concat());
        }
        Ok(Resp::Error(convert::one_line(text)))
    }

    fn set_inputs(&self, inputs: [Value; 2]) -> mlua::Result<()> {
        self.globals.set_readonly(false);
        let mut pairs = self.input_names.iter().zip(inputs);
        let result = pairs.try_for_each(|(name, input)| self.globals.raw_set(name, input));
        self.globals.set_readonly(true);
        result
    }

    /// Frees what a large run has left. Returns whether the next script may use this state.
    fn tidy_up(&self, bytes_before: usize) -> bool {
        let is_small = || self.lua.used_memory() <= bytes_before + LEFTOVER_BYTES_MAX;
        let collect = || {
            self.set_inputs([Value::Boolean(false), Value::Boolean(false)])?;
            self.lua.gc_collect()
        };
        // Stacks that have grown stay large, so a collection may not be enough.
        is_small() || (collect().is_ok() && is_small())
    }
}
