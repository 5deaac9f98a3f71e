//! What belongs to one run of a script: its host, its settings, and its bounds.
//!
//! Luau calls [`Run::safepoint`] at every call, return and turn of a loop. Once a run is aborted,
//! each safepoint raises an error. A script may catch one of them, but it cannot get past the next.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;

use mlua::{Error, Lua, Result};

use super::json_settings::JsonSettings;
use super::random::Random;
use super::{Aborted, Host, Stopped};

/// The host is asked after this many steps whether the script may go on.
const STEPS_PER_QUESTION: usize = 1000;

/// Going through this many bytes counts as a step.
const BYTES_PER_STEP: usize = 8 << 10;

/// Luau takes memory in pages, and its own tables grow in steps.
const SLACK_BYTES: usize = 1 << 20;

/// The state of the current run. The engine and all functions of the library share it.
#[derive(Default)]
pub struct Run {
    host: RefCell<Option<Rc<RefCell<dyn Host>>>>,
    aborted: RefCell<Option<Aborted>>,
    /// A panic of the host, which waits until Lua has unwound.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// Steps since the host was last asked.
    steps: Cell<usize>,
    /// The smallest size of the heap during the run. What lies above it belongs to the script.
    floor_bytes: Cell<usize>,
    /// The most that the run may add to the heap, and the most memory of its result.
    bytes_max: Cell<usize>,
    /// The size of the heap that the run may not exceed.
    limit_bytes: Cell<usize>,
    /// The size of the heap from which a safepoint collects the garbage.
    collect_at_bytes: Cell<usize>,
    /// The script has called `redis.setresp(3)`.
    pub is_resp3: Cell<bool>,
    /// The generator behind `math.random`.
    pub random: Cell<Random>,
    /// The settings of the global `cjson`.
    pub json: Rc<Cell<JsonSettings>>,
}

impl Run {
    /// Starts a run, which may add `bytes_max` to the heap.
    pub fn begin(
        &self,
        lua: &Lua,
        host: &Rc<RefCell<dyn Host>>,
        seed: u64,
        bytes_max: usize,
    ) -> Result<()> {
        self.host.replace(Some(Rc::clone(host)));
        self.steps.set(0);
        self.is_resp3.set(false);
        self.random.set(Random::new(seed));
        self.json.take();
        let used = lua.used_memory();
        self.floor_bytes.set(used);
        self.bytes_max.set(bytes_max);
        self.limit_bytes.set(used.saturating_add(bytes_max));
        self.collect_at_bytes.set(used.saturating_add(bytes_max / 2));
        lua.set_memory_limit(self.limit_bytes.get()).map(drop)
    }

    /// Ends the run, and returns why it was aborted, if it was. A panic of the host goes on here.
    pub fn end(&self, lua: &Lua) -> Option<Aborted> {
        self.host.take();
        // It fails only for a Lua state with a foreign allocator, and then `begin` has failed.
        let _ = lua.set_memory_limit(0);
        let aborted = self.aborted.take();
        if let Some(panic) = self.panic.take() {
            panic::resume_unwind(panic);
        }
        aborted
    }

    /// Aborts the run, and returns the error to raise. The first reason stays.
    pub fn abort(&self, reason: Aborted) -> Error {
        self.aborted.borrow_mut().get_or_insert(reason);
        Error::runtime("the script was aborted")
    }

    fn check(&self) -> Result<()> {
        let reason = self.aborted.borrow().clone();
        reason.map_or(Ok(()), |reason| Err(self.abort(reason)))
    }

    /// Calls the host, unless the run is aborted.
    pub fn ask<T>(
        &self,
        question: impl FnOnce(&mut dyn Host) -> std::result::Result<T, Stopped>,
    ) -> Result<T> {
        self.check()?;
        let host = self.host.borrow();
        let host = host.as_ref().ok_or_else(|| Error::runtime("no script is running"))?;
        // `mlua` would turn a panic into an error that the script can catch.
        let answer = panic::catch_unwind(AssertUnwindSafe(|| question(&mut *host.borrow_mut())));
        let answer = answer.unwrap_or_else(|panic| {
            self.panic.set(Some(panic));
            Err(Stopped)
        });
        answer.map_err(|Stopped| self.abort(Aborted::Stopped))
    }

    /// Counts one step that goes through `bytes`, and asks the host when that is due.
    pub fn step(&self, bytes: usize) -> Result<()> {
        let steps = self.steps.get() + 1 + bytes / BYTES_PER_STEP;
        if steps < STEPS_PER_QUESTION {
            self.steps.set(steps);
            return Ok(());
        }
        self.steps.set(0);
        self.ask(|host| host.check_interrupt())
    }

    /// Enforces the bounds while Lua code runs.
    pub fn safepoint(&self, lua: &Lua) -> Result<()> {
        self.check()?;
        let used = lua.used_memory();
        // Luau refuses an allocation without collecting first, and its collector falls behind a
        // loop that makes long strings. Garbage must not count against the bound.
        if used > self.collect_at_bytes.get() {
            self.collect(lua)?;
        }
        // One comparison or search since the last safepoint may have read all the script's memory.
        self.floor_bytes.set(self.floor_bytes.get().min(used));
        self.step(used - self.floor_bytes.get())
    }

    /// Runs `make`, which adds at most `bytes_max` to the heap and runs no code of the script.
    ///
    /// Under a limit of memory, `mlua` guards each new string and each element of a table by a
    /// `pcall` with two new closures. So the limit is lifted meanwhile, if it is far enough away.
    pub fn allocate<T>(
        &self,
        lua: &Lua,
        bytes_max: usize,
        make: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if bytes_max.saturating_add(SLACK_BYTES) > self.room(lua) {
            return make();
        }
        lua.set_memory_limit(0)?;
        let made = make();
        lua.set_memory_limit(self.limit_bytes.get())?;
        made
    }

    fn collect(&self, lua: &Lua) -> Result<()> {
        lua.gc_collect()?;
        // Half of the room that is left, but close to the bound not at every safepoint.
        let pause = (self.room(lua) / 2).max(self.limit_bytes.get() / 64);
        self.collect_at_bytes.set(lua.used_memory().saturating_add(pause));
        Ok(())
    }

    fn room(&self, lua: &Lua) -> usize {
        self.limit_bytes.get().saturating_sub(lua.used_memory())
    }
}

/// Counts memory outside of Lua's heap against the bound of the run, while one function holds it.
pub struct Meter<'a> {
    lua: &'a Lua,
    run: &'a Run,
    room_bytes: usize,
    spent_bytes: usize,
}

impl<'a> Meter<'a> {
    /// Starts with the room that the heap leaves.
    pub fn new(lua: &'a Lua, run: &'a Run) -> Self {
        Meter { lua, run, room_bytes: run.room(lua), spent_bytes: 0 }
    }

    /// Starts with a bound of its own: a script must be able to return all that it can hold.
    pub fn for_result(lua: &'a Lua, run: &'a Run) -> Self {
        Meter { lua, run, room_bytes: run.bytes_max.get(), spent_bytes: 0 }
    }

    /// Accounts for `bytes` before they are allocated. This is also a step of the run.
    pub fn spend(&mut self, bytes: usize) -> Result<()> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes > self.room_bytes {
            self.run.collect(self.lua)?;
            self.room_bytes = self.run.room(self.lua);
            if self.spent_bytes > self.room_bytes {
                return Err(self.run.abort(Aborted::OutOfMemory));
            }
        }
        self.run.step(bytes)
    }
}
