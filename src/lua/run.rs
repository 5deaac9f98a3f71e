//! What belongs to one run of a script: its host, its settings, and its bounds.
//!
//! Luau calls [`Run::safepoint`] at every call, return and turn of a loop. Once a run is aborted,
//! each safepoint raises an error. A script may catch one of them, but it cannot get past the next.
//!
//! Luau's allocator has a limit, but cannot ask the host. So the limit follows the memory that the
//! host could grant, and the next safepoint reserves the bytes that the heap has taken. Memory
//! outside of the heap is reserved before it is allocated ([`Meter`]).

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::hint::black_box;
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;

use mlua::{Error, Lua, Result};

use super::call::CallWords;
use super::json_settings::JsonSettings;
use super::random::Random;
use super::{Aborted, Host, Stopped};

/// The host is asked after this many steps whether the script may go on.
const STEPS_PER_QUESTION: usize = 1000;

/// Going through this many bytes counts as a step.
const BYTES_PER_STEP: usize = 8 << 10;

/// The host hears of the run's memory whenever that has grown by this much.
const RESERVE_STEP_BYTES: usize = 256 << 10;

/// Other requests may take memory meanwhile, so the limit is renewed after this many questions.
const QUESTIONS_PER_RENEWAL: usize = 64;

/// From this length on, the allocator may lack a free block although it has enough free memory.
pub const LONG_STRING_BYTES: usize = 1 << 20;

/// The most that Luau allocates for a string beside its bytes.
const STRING_HEAD_BYTES: usize = 256;

/// The heap may always grow by this much between two safepoints.
const BLOCK_BYTES_MIN: usize = 2 << 20;

/// The state of the current run. The engine and all functions of the library share it.
#[derive(Default)]
pub struct Run {
    host: RefCell<Option<Rc<RefCell<dyn Host>>>>,
    aborted: RefCell<Option<Aborted>>,
    /// A panic of the host, which waits until Lua has unwound.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// Steps since the host was last asked.
    steps: Cell<usize>,
    questions: Cell<usize>,
    /// The smallest size of the heap during the run. What lies above it belongs to the script.
    floor_bytes: Cell<usize>,
    /// The size of the heap at the start of the run.
    start_bytes: Cell<usize>,
    /// The most that the run may add to the heap, and the most memory of its result.
    bytes_max: Cell<usize>,
    /// The size of the heap that the run may not exceed.
    limit_bytes: Cell<usize>,
    /// The longest block that the allocator is known to have, …
    block_bytes: Cell<usize>,
    /// … and the shortest one that it has refused in this run.
    refused_bytes: Cell<usize>,
    /// The size of the heap from which a safepoint collects the garbage.
    collect_at_bytes: Cell<usize>,
    /// The size of the heap from which a safepoint reserves memory. At most `collect_at_bytes`.
    reserve_at_bytes: Cell<usize>,
    /// The script has called `redis.setresp(3)`.
    pub is_resp3: Cell<bool>,
    /// The buffers for the words of a command.
    pub words: RefCell<CallWords>,
    /// The generator behind `math.random`.
    pub random: Cell<Random>,
    /// The settings of the global `cjson`.
    pub json: Rc<Cell<JsonSettings>>,
}

/// Memory outside of Lua's heap.
#[derive(Clone, Copy, Default)]
pub struct Outside {
    /// They need memory for a copy: in a larger buffer, in the heap, in a command or in a reply.
    bytes: usize,
    /// The part of them that needs no such copy.
    uncopied: usize,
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
        self.start_bytes.set(used);
        self.collect_at_bytes.set(usize::MAX);
        self.refused_bytes.set(usize::MAX);
        let granted = host.borrow_mut().reserve_memory(0);
        self.find_block(host.borrow().free_addresses(), 0);
        self.limit_heap(lua, used, granted)
    }

    /// Lets a heap that has `used` bytes grow to `granted` above its start, within the run's bound.
    fn limit_heap(&self, lua: &Lua, used: usize, granted: usize) -> Result<()> {
        let limit = self.start_bytes.get().saturating_add(granted.min(self.bytes_max.get()));
        // Half of the memory that is left, but close to the bound not at every safepoint.
        let pause = (limit.saturating_sub(used) / 2).max(limit / 64);
        let collect_at = self.collect_at_bytes.get().min(used + pause);
        self.limit_bytes.set(limit);
        self.collect_at_bytes.set(collect_at);
        self.reserve_at_bytes.set(collect_at.min(used + RESERVE_STEP_BYTES));
        self.enforce_limit(lua, used)
    }

    /// Lets a heap of `used` bytes grow up to its limit, but by no more than one known block.
    ///
    /// Under `ulimit` freed memory may still count, and lie in pieces that are too short. `mlua`
    /// ends the process if an allocation within its limit fails.
    fn enforce_limit(&self, lua: &Lua, used: usize) -> Result<()> {
        let limit = self.limit_bytes.get().min(used.saturating_add(self.block_bytes.get()));
        lua.set_memory_limit(limit).map(drop)
    }

    /// Looks for a block of `wanted` bytes among the freed memory, if new addresses have none.
    fn find_block(&self, free_addresses: usize, wanted: usize) {
        let known = free_addresses.max(BLOCK_BYTES_MIN);
        let mut len = wanted.min(self.refused_bytes.get() / 2);
        while len > known && !has_block(len) {
            self.refused_bytes.set(len);
            len /= 2;
        }
        self.block_bytes.set(len.max(known));
    }

    /// Reserves the heap and the memory outside of it at the host. False if they do not fit.
    pub fn reserve(&self, lua: &Lua, outside: Outside) -> Result<bool> {
        let used = lua.used_memory();
        let bytes =
            used.saturating_sub(self.start_bytes.get()) + 2 * outside.bytes - outside.uncopied;
        let (granted, free_addresses) =
            self.ask(|host| Ok((host.reserve_memory(bytes), host.free_addresses())))?;
        // A table doubles when it grows, and so does a string that is joined with itself.
        self.find_block(free_addresses, (2 * bytes).min(granted.saturating_sub(bytes)));
        self.limit_heap(lua, used, granted.saturating_sub(outside.bytes))?;
        Ok(bytes <= granted)
    }

    /// Reserves the heap and the memory outside of it, or aborts the run.
    #[cold]
    fn require(&self, lua: &Lua, outside: Outside) -> Result<()> {
        // Luau refuses an allocation without collecting first, and its collector falls behind a
        // loop that makes long strings. Garbage must not count against the bound.
        if lua.used_memory() <= self.collect_at_bytes.get() && self.reserve(lua, outside)? {
            return Ok(());
        }
        lua.gc_collect()?;
        self.collect_at_bytes.set(usize::MAX);
        if self.reserve(lua, outside)? { Ok(()) } else { Err(self.abort(Aborted::OutOfMemory)) }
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
    #[cold]
    pub fn abort(&self, reason: Aborted) -> Error {
        self.aborted.borrow_mut().get_or_insert(reason);
        Error::runtime("the script was aborted")
    }

    #[inline]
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
    #[inline]
    pub fn step(&self, bytes: usize) -> Result<()> {
        let steps = self.steps.get() + 1 + bytes / BYTES_PER_STEP;
        if steps < STEPS_PER_QUESTION {
            self.steps.set(steps);
            return Ok(());
        }
        self.ask_to_go_on()
    }

    #[cold]
    fn ask_to_go_on(&self) -> Result<()> {
        self.steps.set(0);
        self.questions.set((self.questions.get() + 1) % QUESTIONS_PER_RENEWAL);
        if self.questions.get() == 0 {
            self.reserve_at_bytes.set(0);
        }
        self.ask(|host| host.check_interrupt())
    }

    /// Enforces the bounds while Lua code runs.
    #[inline]
    pub fn safepoint(&self, lua: &Lua) -> Result<()> {
        self.check()?;
        let used = self.follow_heap(lua)?;
        // One comparison or search since the last safepoint may have read all the script's memory.
        self.floor_bytes.set(self.floor_bytes.get().min(used));
        self.step(used - self.floor_bytes.get())
    }

    /// Reserves the growth of the heap if that is due, which moves its limit. Returns its size.
    #[inline]
    pub fn follow_heap(&self, lua: &Lua) -> Result<usize> {
        let used = lua.used_memory();
        if used > self.reserve_at_bytes.get() {
            self.require(lua, Outside::default())?;
        }
        Ok(used)
    }

    /// The most that the run may add to the heap.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.get()
    }

    /// Aborts the run unless the allocator has a block for a Lua string of `len` bytes.
    #[inline]
    pub fn probe_string(&self, lua: &Lua, len: usize) -> Result<()> {
        if len < LONG_STRING_BYTES { Ok(()) } else { self.probe_long_string(lua, len) }
    }

    #[cold]
    fn probe_long_string(&self, lua: &Lua, len: usize) -> Result<()> {
        if len > self.free_bytes(lua) {
            return Ok(());
        }
        if !has_block(len + STRING_HEAD_BYTES) {
            return Err(self.abort(Aborted::AllocationFailed));
        }
        self.enforce_limit(lua, lua.used_memory() + len)
    }

    fn free_bytes(&self, lua: &Lua) -> usize {
        self.limit_bytes.get().saturating_sub(lua.used_memory())
    }
}

/// True if the allocator has a block of this length now.
fn has_block(len: usize) -> bool {
    let mut block = Vec::<u8>::new();
    let result = block.try_reserve_exact(len);
    // The compiler may remove an allocation that has no use.
    black_box(block);
    result.is_ok()
}

/// Counts memory outside of Lua's heap against the bound of the run, and reserves it at the host,
/// while one function holds it.
pub struct Meter<'a> {
    lua: &'a Lua,
    run: &'a Run,
    /// True if the heap counts against the same bound.
    shares_bound: bool,
    outside: Outside,
    reserved_bytes: usize,
}

impl<'a> Meter<'a> {
    /// Starts with the memory that the heap leaves.
    pub fn new(lua: &'a Lua, run: &'a Run) -> Self {
        Meter { lua, run, shares_bound: true, outside: Outside::default(), reserved_bytes: 0 }
    }

    /// Starts with a bound of its own: a script must be able to return all that it can hold.
    pub fn for_result(lua: &'a Lua, run: &'a Run) -> Self {
        Meter { lua, run, shares_bound: false, outside: Outside::default(), reserved_bytes: 0 }
    }

    /// Holds the `bytes` of an item of a reply while it is converted.
    #[inline]
    pub fn for_reply(lua: &'a Lua, run: &'a Run, bytes: usize) -> Result<Self> {
        let mut meter = Meter::for_result(lua, run);
        if bytes > RESERVE_STEP_BYTES {
            meter.spend(bytes)?;
        }
        Ok(meter)
    }

    /// Accounts for `bytes` before they are allocated. This is also a step of the run.
    #[inline]
    pub fn spend(&mut self, bytes: usize) -> Result<()> {
        self.outside.bytes = self.outside.bytes.saturating_add(bytes);
        if self.outside.bytes > self.reserved_bytes + RESERVE_STEP_BYTES {
            self.reserve()?;
        }
        self.run.step(bytes)
    }

    /// Accounts for `bytes`, and appends them to `buffer`.
    #[inline]
    pub fn append(&mut self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.spend(bytes.len())?;
        buffer.try_reserve(bytes.len()).map_err(|_| self.run.abort(Aborted::AllocationFailed))?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Copies a string of a result.
    pub fn copy(&mut self, bytes: &[u8]) -> Result<Vec<u8>> {
        // The strings become a reply one by one, when Lua has freed its own.
        self.outside.uncopied += bytes.len();
        let mut copy = Vec::new();
        self.append(&mut copy, bytes)?;
        Ok(copy)
    }

    #[cold]
    fn reserve(&mut self) -> Result<()> {
        if !self.is_within_bound() {
            self.lua.gc_collect()?;
            if !self.is_within_bound() {
                return Err(self.run.abort(Aborted::OutOfMemory));
            }
        }
        self.reserved_bytes = self.outside.bytes;
        self.run.require(self.lua, self.outside)
    }

    fn is_within_bound(&self) -> bool {
        let heap = self.lua.used_memory().saturating_sub(self.run.start_bytes.get());
        let shared = if self.shares_bound { heap } else { 0 };
        self.outside.bytes.saturating_add(shared) <= self.run.bytes_max.get()
    }
}

impl Drop for Meter<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.reserved_bytes > 0 {
            // The heap gets its memory back. This fails only if the run is aborted already.
            let _ = self.run.reserve(self.lua, Outside::default());
        }
    }
}
