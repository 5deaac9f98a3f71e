//! The Lua state, and a run from its start to its reply.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, RegistryKey, StdLib, Table};

use super::cache::{self, Cache, Script};
use super::functions::{self, Declared, split_library};
use super::run::Outside;
use super::vm::{OUT_OF_MEMORY, Stack, Value, Vm};
use super::{Aborted, COMPILE_ERROR, Call, Flags, Host, Resp, convert, library, shebang, source};

/// A run that leaves more than this in the heap is followed by a full collection.
const LEFTOVER_BYTES_MAX: usize = 1 << 20;

/// A full collection visits all compiled scripts. So a run may also leave their size divided by
/// this.
const LEFTOVER_DIVISOR: usize = 4;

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
        let Machine { vm, handles, .. } = self.machine();
        let returned = vm.enter(|stack| {
            // Other requests may have taken memory meanwhile.
            stack.run().reserve(stack.lua(), Outside::default())?;
            stack.push_registered(handles.proceed.as_ref().expect("the engine is suspendable"));
            stack.call(0);
            reply(stack, handles.proceed.as_ref(), name.as_deref())
        });
        self.finish(returned, name.as_deref(), bytes_before)
    }

    /// Changes the memory that each run may use. Its result may take as much again.
    pub fn set_memory_limit(&mut self, bytes_max: usize) {
        self.memory_bytes_max = bytes_max;
    }

    /// True if the compiled scripts take so much memory that [`Engine::size_cache`] matters.
    #[inline]
    pub fn has_large_cache(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.cache.bytes() > cache::BYTES_MIN / 2)
    }

    /// Gives the cache space for this many scripts with texts of `text_bytes` in all, but at most
    /// `bytes_max` beyond its least size.
    pub fn size_cache(&mut self, scripts: usize, text_bytes: usize, bytes_max: usize) {
        // Bytecode with its line numbers takes up to about four times its text.
        let wanted = scripts * cache::SCRIPT_BYTES + 4 * text_bytes;
        let Machine { cache, cache_bytes_max, vm, .. } = self.machine();
        *cache_bytes_max = cache::BYTES_MIN + wanted.min(bytes_max);
        if cache.shrink(vm.lua(), &([0; 40], false), *cache_bytes_max).is_err() {
            self.machine = None;
        }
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
        let Machine { vm, handles, .. } = machine;
        let bytes_before = vm.lua().used_memory();
        let name = match entry {
            Entry::Script => Some(&call.sha[..]),
            Entry::Function(name) => Some(name.as_bytes()),
            Entry::TopLevel => None,
        };
        let returned = vm.enter(|stack| {
            stack.run().begin(stack.lua(), host, call.seed, bytes_max)?;
            handles.call(stack, &function, call, entry)?;
            reply(stack, handles.proceed.as_ref(), name)
        });
        self.finish(returned, name, bytes_before)
    }

    /// Ends a run with its reply, unless it is suspended. A top level has no name.
    fn finish(
        &mut self,
        returned: mlua::Result<Option<Resp>>,
        name: Option<&[u8]>,
        bytes_before: usize,
    ) -> Result<Resp, Aborted> {
        let Some(outcome) = returned.transpose() else {
            self.suspended = Some(Suspended { name: name.map(<[u8]>::to_vec), bytes_before });
            return Err(Aborted::Suspended);
        };
        let machine = self.machine();
        let outcome = match (machine.vm.run().end(machine.vm.lua()), outcome) {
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
        self.machine.as_ref().map_or(0, |machine| machine.vm.lua().used_memory())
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

/// A Lua state in which the prelude has run.
struct Machine {
    cache: Cache,
    cache_bytes_max: usize,
    handles: Handles,
    vm: Vm,
}

/// The values of Lua with which runs begin.
struct Handles {
    /// The read-only globals of all scripts.
    globals: RegistryKey,
    /// The results of `functions.lua`.
    library_globals: RegistryKey,
    declare: RegistryKey,
    call_function: RegistryKey,
    /// The prelude's handler for errors that a script does not catch.
    report: RegistryKey,
    /// In a suspendable engine: the functions that start and resume a script.
    start: Option<RegistryKey>,
    proceed: Option<RegistryKey>,
}

impl Machine {
    fn new(is_suspendable: bool) -> mlua::Result<Machine> {
        // The prelude chooses from these what a script gets.
        let libraries =
            StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::DEBUG;
        let mut vm = Vm::new(Lua::new_with(libraries, LuaOptions::new())?)?;
        let new_table = || vm.lua().create_registry_value(vm.lua().create_table()?);
        let (globals, natives) = (new_table()?, new_table()?);
        vm.enter(|stack| library::install(stack, &globals, &natives))?;
        let lua = vm.lua();
        // No script reaches Luau's own globals, so the prelude may use its fast built-in calls.
        lua.globals().set_safeenv(true);
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let report = prelude.call((&globals, &natives))?;
        let (start, proceed) = if is_suspendable {
            let suspension = lua.load(include_str!("suspension.lua")).set_name("=prelude");
            let strings: Table = lua.globals().get::<Function>("getmetatable")?.call("")?;
            let changed = [lua.registry_value(&globals)?, strings];
            changed.iter().for_each(|table| table.set_readonly(false));
            let results = suspension.call((&globals, &natives))?;
            changed.iter().for_each(|table| table.set_readonly(true));
            results
        } else {
            (None, None)
        };
        // Under the prelude's name, so that errors skip its lines too.
        let functions = lua.load(include_str!("functions.lua")).set_name("=prelude");
        let (library_globals, declare, call_function) = functions.call(&globals)?;
        vm.enable_safepoints();
        let handles =
            Handles { globals, library_globals, declare, call_function, report, start, proceed };
        Ok(Machine { cache: Cache::default(), cache_bytes_max: cache::BYTES_MIN, handles, vm })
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
            true => ("function", "user_function", &self.handles.library_globals),
            false => ("script (new function)", "user_script", &self.handles.globals),
        };
        let failed = |problem| error_reply(&format!("{COMPILE_ERROR} {kind}: {name}:{problem}"));
        let bytecode = source::compile(text).map_err(failed)?;
        let lua = self.vm.lua();
        let others_max = self.cache_bytes_max.saturating_sub(bytecode.len());
        self.cache
            .shrink(lua, &key, others_max)
            .map_err(|error| error_reply(&error.to_string()))?;
        let function = lua
            .registry_value(globals)
            .and_then(|globals| source::load(lua, &bytecode, name, globals))
            .map(Rc::new)
            .map_err(|error| error_reply(&error.to_string()))?;
        let script = Script { function, flags };
        self.cache.insert(key, script.clone(), bytecode.len());
        Ok(script)
    }

    /// Frees what a large run has left. Returns whether the next script may use this state.
    fn tidy_up(&mut self, bytes_before: usize) -> bool {
        let leftover_max = LEFTOVER_BYTES_MAX.max(self.cache.bytes() / LEFTOVER_DIVISOR);
        let is_small = |vm: &Vm| vm.lua().used_memory() <= bytes_before + leftover_max;
        let collect = |stack: &mut Stack<'_>| {
            self.handles.set_inputs(stack, None)?;
            stack.lua().gc_collect()
        };
        // Stacks that have grown stay large, so a collection may not be enough.
        is_small(&self.vm) || (self.vm.enter(collect).is_ok() && is_small(&self.vm))
    }
}

impl Handles {
    /// Runs a compiled text, and leaves the two results of its `xpcall` on the stack.
    fn call(
        &self,
        stack: &mut Stack<'_>,
        function: &RegistryKey,
        call: &Call<'_>,
        entry: Entry<'_>,
    ) -> mlua::Result<()> {
        // A function must not see the inputs of another client's script.
        self.set_inputs(stack, (entry == Entry::Script).then_some(call))?;
        if let Some(start) = &self.start {
            stack.push_registered(start);
        }
        stack.push_registered(&self.report);
        stack.push_registered(match entry {
            Entry::Script => function,
            Entry::TopLevel => &self.declare,
            Entry::Function(_) => &self.call_function,
        });
        let arguments = match entry {
            Entry::Script => 0,
            Entry::TopLevel => {
                stack.push_registered(function);
                1
            }
            Entry::Function(name) => {
                stack.push_registered(function);
                stack.push_string(name.as_bytes())?;
                push_list(stack, call.keys)?;
                push_list(stack, call.args)?;
                4
            }
        };
        if self.start.is_some() {
            stack.call(2 + arguments);
        } else {
            stack.xpcall(arguments);
        }
        Ok(())
    }

    /// Sets or removes `KEYS` and `ARGV`. After an error the globals stay writable, but no script
    /// starts until this has succeeded.
    fn set_inputs(&self, stack: &mut Stack<'_>, call: Option<&Call<'_>>) -> mlua::Result<()> {
        stack.push_registered(&self.globals);
        stack.set_readonly(false);
        for (name, items) in [(c"KEYS", call.map(|it| it.keys)), (c"ARGV", call.map(|it| it.args))]
        {
            match items {
                Some(items) => push_list(stack, items)?,
                None => stack.push(Value::Nil)?,
            }
            stack.set_field(name);
        }
        stack.set_readonly(true);
        Ok(())
    }
}

fn push_list(stack: &mut Stack<'_>, items: &[&[u8]]) -> mlua::Result<()> {
    stack.push_table(items.len(), 0);
    for (index, item) in items.iter().enumerate() {
        stack.run().follow_heap(stack.lua())?;
        stack.push_string(item)?;
        stack.set_element(index + 1);
    }
    Ok(())
}

/// Converts the results of `xpcall`: a script's result, or the report of its error. `None` if the
/// script is suspended.
fn reply(
    stack: &Stack<'_>,
    proceed: Option<&RegistryKey>,
    name: Option<&[u8]>,
) -> mlua::Result<Option<Resp>> {
    let bytes = |value: Value<'_>| match value {
        Value::String(bytes) => Some(bytes.to_vec()),
        _ => None,
    };
    let report = match (stack.peek(1), stack.peek(0)) {
        (Value::Boolean(true), result) => {
            return convert::to_resp(stack.lua(), stack.run(), result).map(Some);
        }
        (_, Value::Table(report)) => report,
        // No script has this function, so none can forge a suspension.
        (_, Value::Function) if proceed.is_some_and(|it| stack.has_on_top(it)) => return Ok(None),
        // The handler itself has failed.
        (_, problem) => {
            return Err(match String::from_utf8_lossy(&bytes(problem).unwrap_or_default()) {
                text if text == OUT_OF_MEMORY => mlua::Error::MemoryError(text.into()),
                text => mlua::Error::runtime(text),
            });
        }
    };
    let mut text = report.field(c"text", bytes).unwrap_or_default();
    match (name, report.field(c"place", bytes)) {
        (None, _) => _ = text.splice(..0, *b"ERR Error registering functions: "),
        (Some(name), Some(place)) => {
            text.extend([b" script: ", name, b", on @", &place, b"."].concat())
        }
        (Some(_), None) => {}
    }
    Ok(Some(Resp::Error(convert::one_line(text))))
}
