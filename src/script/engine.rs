//! The Lua state, the cache of compiled scripts, and a run from its start to its reply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};

use super::convert::{self, Tags};
use super::functions::{self, Declared, split_library};
use super::run::{Outside, Run};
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
    is_suspendable: bool,
    machine: Option<Machine>,
    suspended: Option<Suspended>,
}

/// The facts that the end of a suspended run needs.
struct Suspended {
    /// The name of the script or function in errors.
    name: Option<Vec<u8>>,
    /// The size of the heap before the run.
    bytes_before: usize,
}

impl Engine {
    /// Makes an engine in which each run may use `memory_bytes_max`. The Lua state is made at the
    /// first use.
    pub fn new(memory_bytes_max: usize) -> Engine {
        Engine { memory_bytes_max, is_suspendable: false, machine: None, suspended: None }
    }

    /// Makes an engine whose host may suspend a script by [`Host::try_call`]. Its commands cost
    /// more, and it runs no other script during a suspension.
    pub fn suspendable(memory_bytes_max: usize) -> Engine {
        Engine { is_suspendable: true, ..Engine::new(memory_bytes_max) }
    }

    /// True from [`Aborted::Suspended`] until [`Engine::resume`].
    pub fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    /// Resumes the suspended script, with the host and the memory limit that it began with.
    ///
    /// # Panics
    /// No script is suspended.
    pub fn resume(&mut self) -> Result<Resp, Aborted> {
        let Suspended { name, bytes_before } =
            self.suspended.take().expect("a script is suspended");
        let Machine { lua, run, proceed, .. } = &*self.machine();
        let proceed = proceed.as_ref().expect("the engine is suspendable");
        // Other requests may have taken memory meanwhile.
        let returned = run.reserve(lua, Outside::default()).and_then(|_| proceed.call(()));
        self.finish(returned, name.as_deref(), bytes_before)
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
            Ok(script) => script.function,
            Err(reply) => return Ok(Resp::Error(convert::one_line(reply))),
        };
        // The bound comes on top of the cache, which therefore takes nothing from a script.
        let Machine { lua, run, .. } = &*machine;
        let bytes_before = lua.used_memory();
        let returned = run
            .begin(lua, host, call.seed, bytes_max)
            .and_then(|()| machine.call(&function, call, entry));
        let name = match entry {
            Entry::Script => Some(&call.sha[..]),
            Entry::Function(name) => Some(name.as_bytes()),
            Entry::TopLevel => None,
        };
        self.finish(returned, name, bytes_before)
    }

    /// Ends a run by the results of its `xpcall`, unless it is suspended. A top level has no name.
    fn finish(
        &mut self,
        returned: mlua::Result<(bool, Value)>,
        name: Option<&[u8]>,
        bytes_before: usize,
    ) -> Result<Resp, Aborted> {
        if self.is_suspendable && self.machine().is_suspension(&returned) {
            self.suspended = Some(Suspended { name: name.map(<[u8]>::to_vec), bytes_before });
            return Err(Aborted::Suspended);
        }
        let machine = self.machine();
        let outcome =
            returned.and_then(|(has_returned, value)| machine.reply(has_returned, value, name));
        let outcome = match (machine.run.end(&machine.lua), outcome) {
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
        self.machine.get_or_insert_with(|| {
            Machine::new(self.is_suspendable).expect("the prelude runs without bounds")
        })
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

#[derive(Clone)]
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
    /// In a suspendable engine: the function that resumes a script.
    proceed: Option<Function>,
    tags: Tags,
    run: Rc<Run>,
    lua: Lua,
}

impl Machine {
    fn new(is_suspendable: bool) -> mlua::Result<Machine> {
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
        let report = prelude.call((&globals, &natives))?;
        let (xpcall, proceed): (Function, Option<Function>) = if is_suspendable {
            let suspension = lua.load(include_str!("suspension.lua")).set_name("=prelude");
            let strings: Table = lua.globals().get::<Function>("getmetatable")?.call("")?;
            let changed = [&globals, &strings];
            changed.iter().for_each(|table| table.set_readonly(false));
            let results = suspension.call((&globals, &natives))?;
            changed.iter().for_each(|table| table.set_readonly(true));
            results
        } else {
            (lua.globals().get("xpcall")?, None)
        };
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
            xpcall,
            proceed,
            report,
            tags: Tags::new(&lua)?,
            run,
            lua,
        })
    }

    fn script(&mut self, sha: &[u8; 40], text: &[u8], is_library: bool) -> Result<Script, Vec<u8>> {
        let key = (*sha, is_library);
        if let Some(script) = self.cache.get(&key) {
            return Ok(script.clone());
        }
        let (flags, text) = match is_library {
            true => (Flags::default(), split_library(text)?.1),
            false => shebang::split(text)?,
        };
        let (kind, name, globals) = match is_library {
            true => ("function", "user_function", self.library_globals.clone()),
            false => ("script (new function)", "user_script", self.globals.clone()),
        };
        let failed = |problem| error_reply(&format!("{COMPILE_ERROR} {kind}: {name}:{problem}"));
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
        Ok(self.cache.entry(key).or_insert(Script { function, flags }).clone())
    }

    fn call(
        &self,
        function: &Function,
        call: &Call<'_>,
        entry: Entry<'_>,
    ) -> mlua::Result<(bool, Value)> {
        let mut bytes = 0;
        for input in call.keys.iter().chain(call.args) {
            self.run.probe_string(&self.lua, input.len())?;
            bytes += input.len() + INPUT_BYTES;
        }
        let array = |items: &[&[u8]]| {
            self.lua.create_sequence_from(items.iter().map(LuaString::wrap)).map(Value::Table)
        };
        let inputs = || -> mlua::Result<_> { Ok([array(call.keys)?, array(call.args)?]) };
        match entry {
            Entry::Script => {
                self.run.allocate(&self.lua, bytes, || self.set_inputs(inputs()?))?;
                self.xpcall.call((function, &self.report))
            }
            Entry::TopLevel => self.xpcall.call((&self.declare, &self.report, function)),
            Entry::Function(name) => {
                let [keys, args] = self.run.allocate(&self.lua, bytes, inputs)?;
                // It must not see the inputs of another client's script.
                self.set_inputs([Value::Nil, Value::Nil])?;
                self.xpcall.call((&self.call_function, &self.report, function, name, keys, args))
            }
        }
    }

    /// True if these results mean that the script is suspended. No script can forge them.
    fn is_suspension(&self, returned: &mlua::Result<(bool, Value)>) -> bool {
        matches!(returned, Ok((_, Value::Function(it))) if Some(it) == self.proceed.as_ref())
    }

    /// Converts the result of a script, or the report of its error.
    fn reply(&self, has_returned: bool, value: Value, name: Option<&[u8]>) -> mlua::Result<Resp> {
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
        let Some(name) = name else {
            text.splice(..0, *b"ERR Error registering functions: ");
            return Ok(Resp::Error(convert::one_line(text)));
        };
        if let Some(place) = report.raw_get::<Option<LuaString>>("place")? {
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
