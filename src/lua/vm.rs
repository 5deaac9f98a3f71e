//! Calls between Rust and Lua, with their values on Luau's own stack.
//!
//! This file needs `unsafe`. The safe interface of `mlua` gives each string and table a counted
//! handle in a second stack, which takes half of the instructions of a usual script. `mlua` still
//! makes the state, limits its memory, and compiles.
//!
//! The interface here is safe by four rules:
//!
//! 1. A [`Stack`] exists only within a C function that Luau has called under protection, and only
//!    the innermost one can be reached. Luau grows the stack for each value that is pushed.
//! 2. A function removes only values that it has pushed. Its arguments therefore stay alive, and
//!    Luau's collector never moves a string.
//! 3. A [`Value`] borrows its stack, and every change needs the stack mutably.
//! 4. Each count and type that Luau takes on trust is asserted first.
//!
//! **A method of [`Stack`] or [`Table`] may unwind**: at the limit of memory Luau throws a C++
//! exception. It runs the destructors of Rust on its way to the nearest protected call, but a
//! `catch_unwind` in between would end the process. A panic passes Luau's handlers, so no script
//! catches it. It leaves the state as if the function had not returned yet.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_int};
use std::rc::Rc;
use std::{ptr, slice};

use mlua::ffi::{self, lua_State};
use mlua::{Error, Lua, RegistryKey, Result};

use super::Aborted;
use super::run::Run;

/// The error that Luau raises when an allocation fails.
pub const OUT_OF_MEMORY: &str = "not enough memory";

/// The most values of one function: `mlua` builds Luau with this `LUAI_MAXCSTACK`.
const VALUES_MAX: c_int = 1_000_000;

/// An error that a script sees as `{err = text}`. The text begins with its code.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.escape_ascii())]
pub struct ErrorReply(pub Vec<u8>);

/// A function for scripts. The values that it leaves on the stack are its results.
pub type Native = Box<dyn Fn(&mut Stack<'_>) -> Result<()>>;

type Body<'b> = &'b mut dyn FnMut(&mut Stack<'_>);

/// A Lua state with its current run.
pub struct Vm {
    main: *mut lua_State,
    /// The data of the main thread points here. Moving a `Box` would invalidate that pointer.
    shared: Rc<Shared>,
}

struct Shared {
    lua: Lua,
    run: Run,
}

impl Vm {
    /// Takes a new state.
    pub fn new(lua: Lua) -> Result<Vm> {
        let shared = Rc::new(Shared { lua, run: Run::default() });
        let mut main = ptr::null_mut();
        // SAFETY: `mlua` has no use for the data of a thread, and `drop` clears it.
        unsafe {
            shared.lua.exec_raw::<()>((), |state| main = ffi::lua_mainthread(state))?;
            ffi::lua_setthreaddata(main, Rc::as_ptr(&shared).cast_mut().cast());
        }
        Ok(Vm { main, shared })
    }

    pub fn lua(&self) -> &Lua {
        &self.shared.lua
    }

    pub fn run(&self) -> &Run {
        &self.shared.run
    }

    /// From now on Luau calls [`Run::safepoint`].
    pub fn enable_safepoints(&mut self) {
        // SAFETY: the state is alive, and belongs to this thread.
        unsafe { (*ffi::lua_callbacks(self.main)).interrupt = Some(interrupt) };
    }

    /// Runs `body` on an empty stack, and catches the errors of Luau.
    pub fn enter<T>(&mut self, mut body: impl FnMut(&mut Stack<'_>) -> Result<T>) -> Result<T> {
        let mut result = None;
        self.protect(&mut |stack| result = Some(body(stack)))?;
        result.expect("the body has returned")
    }

    fn protect(&mut self, mut body: Body<'_>) -> Result<()> {
        // SAFETY: `call_body` gets a pointer of the type that it expects, which outlives the call.
        // A failed call leaves its error on the stack. No function here throws.
        unsafe {
            let status = ffi::lua_cpcall(self.main, call_body, (&raw mut body).cast());
            if status == ffi::LUA_OK {
                return Ok(());
            }
            let text = String::from_utf8_lossy(string_at(self.main, -1).unwrap_or_default()).into();
            ffi::lua_pop(self.main, 1);
            Err(match status {
                ffi::LUA_ERRMEM => Error::MemoryError(text),
                _ => Error::RuntimeError(text),
            })
        }
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        // SAFETY: the state is still alive.
        unsafe { ffi::lua_setthreaddata(self.main, ptr::null_mut()) };
    }
}

unsafe extern "C-unwind" fn call_body(state: *mut lua_State) -> c_int {
    // SAFETY: only `protect` calls this, with a pointer to its body as the only argument.
    unsafe { (*ffi::lua_tolightuserdata(state, 1).cast::<Body<'_>>())(&mut Stack::new(state, 0)) };
    0
}

unsafe extern "C-unwind" fn call_native(state: *mut lua_State) -> c_int {
    // SAFETY: `push_function` has stored a `Native` in the upvalue, which no script can reach. A
    // running function is not collected.
    let (native, mut stack) = unsafe {
        let native = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Native>();
        (native, Stack::new(state, ffi::lua_gettop(state)))
    };
    match native(&mut stack) {
        Ok(()) => stack.pushed,
        Err(error) => stack.raise(error),
    }
}

unsafe extern "C-unwind" fn interrupt(state: *mut lua_State, collector_phase: c_int) {
    // The collector calls this too, and cannot survive an error.
    if collector_phase >= 0 {
        return;
    }
    // SAFETY: Luau allows an interrupt to push an error and raise it.
    let mut stack = unsafe { Stack::new(state, 0) };
    if let Err(error) = stack.run().safepoint(stack.lua()) {
        stack.raise(error);
    }
}

/// Returns the bytes of a string, and converts no other type.
///
/// # Safety
/// The slot exists, and keeps its value during `'s`.
#[inline]
unsafe fn string_at<'s>(state: *mut lua_State, slot: c_int) -> Option<&'s [u8]> {
    let mut len = 0;
    // SAFETY: the slot keeps the string alive, and a string never changes.
    unsafe {
        let start = ffi::lua_tolstringatom(state, slot, &mut len, ptr::null_mut());
        (!start.is_null()).then(|| slice::from_raw_parts(start.cast(), len))
    }
}

/// Luau refuses a table long before this limit.
fn saturated(count: usize) -> c_int {
    c_int::try_from(count).unwrap_or(c_int::MAX)
}

/// A value on a stack.
#[derive(Clone, Copy)]
pub enum Value<'s> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'s [u8]),
    Table(Table<'s>),
    /// `cjson.null`, the only userdata that a script can get.
    Null,
    Function,
    Thread,
}

/// The arguments of a running function, and the values that it has pushed above them.
pub struct Stack<'a> {
    state: *mut lua_State,
    shared: &'a Shared,
    arguments: c_int,
    pushed: c_int,
}

impl<'a> Stack<'a> {
    /// # Safety
    /// Luau has called the caller on a thread of a [`Vm`] with at least this many arguments, and
    /// that call lasts for `'a`.
    #[inline]
    unsafe fn new(state: *mut lua_State, arguments: c_int) -> Self {
        // SAFETY: the pointer is that of `Vm::new`, or null.
        let shared =
            unsafe { ffi::lua_getthreaddata(ffi::lua_mainthread(state)).cast::<Shared>().as_ref() };
        Stack { state, shared: shared.expect("Lua runs only within its Vm"), arguments, pushed: 0 }
    }

    pub fn lua(&self) -> &'a Lua {
        &self.shared.lua
    }

    pub fn run(&self) -> &'a Run {
        &self.shared.run
    }

    pub fn argument_count(&self) -> usize {
        self.arguments as usize
    }

    fn argument_slot(&self, index: usize) -> Option<c_int> {
        (index < self.argument_count()).then(|| index as c_int + 1)
    }

    /// Returns an argument. Indexes start at 0.
    pub fn argument(&self, index: usize) -> Option<Value<'_>> {
        // SAFETY: rule 2.
        self.argument_slot(index).map(|slot| unsafe { self.value(slot) })
    }

    /// Returns an argument that is a string. It can be read while results are pushed.
    #[inline]
    pub fn string_argument(&self, index: usize) -> Option<&'a [u8]> {
        // SAFETY: rule 2.
        unsafe { string_at(self.state, self.argument_slot(index)?) }
    }

    /// Returns an argument that is a number, or a string that spells one.
    pub fn number_argument(&self, index: usize) -> Option<f64> {
        // SAFETY: the slot exists.
        unsafe { self.number(self.argument_slot(index)?) }
    }

    /// Returns the pushed value that has `depth` others above it.
    pub fn peek(&self, depth: u8) -> Value<'_> {
        assert!(c_int::from(depth) < self.pushed);
        // SAFETY: rules 3 and 4.
        unsafe { self.value(ffi::lua_gettop(self.state) - c_int::from(depth)) }
    }

    /// True if the top value is the one that `mlua` has stored under this key.
    pub fn has_on_top(&self, key: &RegistryKey) -> bool {
        assert!(self.pushed > 0);
        // SAFETY: rules 1 and 4. The stack ends as it was.
        unsafe {
            ffi::lua_rawgeti_(self.state, ffi::LUA_REGISTRYINDEX, key.id());
            let is_equal = ffi::lua_rawequal(self.state, -1, -2) != 0;
            ffi::lua_pop(self.state, 1);
            is_equal
        }
    }

    /// # Safety
    /// The slot exists, counts from the bottom, and keeps its value while the result is used.
    #[inline]
    unsafe fn value(&self, slot: c_int) -> Value<'_> {
        let state = self.state;
        // SAFETY: these functions only read the slot.
        unsafe {
            match ffi::lua_type(state, slot) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(state, slot) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(state, slot)),
                ffi::LUA_TSTRING => Value::String(string_at(state, slot).unwrap_or_default()),
                ffi::LUA_TTABLE => Value::Table(Table { stack: self, slot }),
                ffi::LUA_TFUNCTION => Value::Function,
                ffi::LUA_TTHREAD => Value::Thread,
                _ => Value::Null,
            }
        }
    }

    /// # Safety
    /// The slot exists.
    unsafe fn number(&self, slot: c_int) -> Option<f64> {
        let mut is_number = 0;
        // SAFETY: it only reads the slot.
        let number = unsafe { ffi::lua_tonumberx(self.state, slot, &mut is_number) };
        (is_number != 0).then_some(number)
    }

    /// Grows the stack for one of arbitrarily many results. Luau's own error has one text for too
    /// many values and for too little memory.
    pub fn reserve_result(&mut self) -> Result<()> {
        if self.arguments + self.pushed >= VALUES_MAX {
            return Err(Error::StackError);
        }
        self.run().follow_heap(self.lua())?;
        // SAFETY: rule 1.
        let fits = unsafe { ffi::lua_checkstack(self.state, 1) } != 0;
        if fits { Ok(()) } else { Err(self.run().abort(Aborted::OutOfMemory)) }
    }

    /// Pushes a value that is no table, function or thread.
    #[inline]
    pub fn push(&mut self, value: Value<'_>) -> Result<()> {
        let state = self.state;
        // SAFETY: rule 1.
        unsafe {
            match value {
                Value::Nil => ffi::lua_pushnil(state),
                Value::Boolean(is_true) => ffi::lua_pushboolean(state, is_true.into()),
                Value::Number(number) => ffi::lua_pushnumber(state, number),
                Value::Null => ffi::lua_pushlightuserdata(state, ptr::null_mut()),
                Value::String(bytes) => return self.push_string(bytes),
                _ => unreachable!("only a stack holds such a value"),
            }
        }
        self.pushed += 1;
        Ok(())
    }

    #[inline]
    pub fn push_string(&mut self, bytes: &[u8]) -> Result<()> {
        self.run().probe_string(self.lua(), bytes.len())?;
        // An empty slice may dangle, which C's `memcmp` does not allow.
        let start = if bytes.is_empty() { c"".as_ptr() } else { bytes.as_ptr().cast() };
        // SAFETY: rule 1. Luau copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.state, start, bytes.len()) };
        self.pushed += 1;
        Ok(())
    }

    /// Pushes an empty table with capacity for the elements of a list and for other pairs.
    pub fn push_table(&mut self, elements: usize, pairs: usize) {
        // SAFETY: rule 1.
        unsafe { ffi::lua_createtable(self.state, saturated(elements), saturated(pairs)) };
        self.pushed += 1;
    }

    /// Pushes a table with one field, such as `{ok = "OK"}`.
    pub fn push_tagged(&mut self, tag: &CStr, value: Value<'_>) -> Result<()> {
        self.push_table(0, 1);
        self.push(value)?;
        self.set_field(tag);
        Ok(())
    }

    /// Pushes a value that `mlua` has stored.
    pub fn push_registered(&mut self, key: &RegistryKey) {
        // SAFETY: rule 1. The registry is a table.
        unsafe { ffi::lua_rawgeti_(self.state, ffi::LUA_REGISTRYINDEX, key.id()) };
        self.pushed += 1;
    }

    /// Pushes the first pushed value again.
    pub fn push_first(&mut self) {
        assert!(self.pushed > 0);
        // SAFETY: rules 1 and 4.
        unsafe { ffi::lua_pushvalue(self.state, ffi::lua_gettop(self.state) - self.pushed + 1) };
        self.pushed += 1;
    }

    pub fn push_function(&mut self, native: Native) {
        // SAFETY: rule 1. A userdata is aligned for pointers, and drops the box when it is freed.
        unsafe {
            ffi::lua_newuserdata_t(self.state, native);
            ffi::lua_pushcclosure(self.state, call_native, 1);
        }
        self.pushed += 1;
    }

    /// Pops the top value into the place of the first pushed one.
    pub fn replace_first(&mut self) {
        assert!(self.pushed > 1);
        // SAFETY: rule 4.
        unsafe { ffi::lua_replace(self.state, ffi::lua_gettop(self.state) - self.pushed + 1) };
        self.pushed -= 1;
    }

    /// Pops the top value, if there is one. Returns it if it is a number or spells one.
    pub fn pop_number(&mut self) -> Option<f64> {
        if self.pushed == 0 {
            return None;
        }
        self.pushed -= 1;
        // SAFETY: this function has pushed the value.
        unsafe {
            let number = self.number(-1);
            ffi::lua_pop(self.state, 1);
            number
        }
    }

    /// Asserts that a pushed table has `depth` values above it.
    #[inline]
    fn assert_table(&self, depth: c_int) {
        // SAFETY: the first condition says that the slot exists.
        assert!(depth < self.pushed && unsafe { ffi::lua_istable(self.state, -1 - depth) } != 0);
    }

    /// Pops a value into the table below it. Indexes start at 1.
    #[inline]
    pub fn set_element(&mut self, index: usize) {
        self.assert_table(1);
        // SAFETY: rule 4.
        unsafe { ffi::lua_rawseti_(self.state, -2, saturated(index)) };
        self.pushed -= 1;
    }

    /// Pops a value into a field of the table below it.
    pub fn set_field(&mut self, name: &CStr) {
        self.assert_table(1);
        // SAFETY: rule 4.
        unsafe { ffi::lua_rawsetfield(self.state, -2, name.as_ptr()) };
        self.pushed -= 1;
    }

    /// Pops a value and its key into the table below them.
    pub fn set_pair(&mut self) -> Result<()> {
        self.assert_table(2);
        // Luau's own errors would lack the line of the script.
        match self.peek(1) {
            Value::Nil => return Err(Error::runtime("table index is nil")),
            Value::Number(key) if key.is_nan() => return Err(Error::runtime("table index is NaN")),
            // SAFETY: rule 4.
            _ => unsafe { ffi::lua_rawset(self.state, -3) },
        }
        self.pushed -= 2;
        Ok(())
    }

    /// Pops a table, which becomes the metatable of the table below it.
    pub fn set_metatable(&mut self) {
        self.assert_table(0);
        self.assert_table(1);
        // SAFETY: rule 4.
        unsafe { ffi::lua_setmetatable(self.state, -2) };
        self.pushed -= 1;
    }

    /// Forbids or allows changes of the table on top.
    pub fn set_readonly(&mut self, is_readonly: bool) {
        self.assert_table(0);
        // SAFETY: rule 4.
        unsafe { ffi::lua_setreadonly(self.state, -1, is_readonly.into()) };
    }

    /// Calls the function below the arguments. Its first two results replace it and them.
    pub fn call(&mut self, arguments: u8) {
        let arguments = c_int::from(arguments);
        assert!(arguments < self.pushed);
        // SAFETY: rules 1 and 4.
        unsafe { ffi::lua_call(self.state, arguments, 2) };
        self.pushed += 1 - arguments;
    }

    /// Calls the function below the arguments, with the value below it as its error handler. The
    /// first two results that `xpcall` would have replace them all.
    pub fn xpcall(&mut self, arguments: u8) {
        let arguments = c_int::from(arguments);
        assert!(arguments + 1 < self.pushed);
        // SAFETY: rules 1 and 4. The call leaves the handler, and one result or error.
        unsafe {
            let status = ffi::lua_pcall(self.state, arguments, 1, -2 - arguments);
            ffi::lua_pushboolean(self.state, (status == ffi::LUA_OK).into());
            ffi::lua_replace(self.state, -3);
        }
        self.pushed -= arguments;
    }

    /// Raises the string or table that Redis raises for this error.
    #[cold]
    fn raise(&mut self, mut error: Error) -> ! {
        // SAFETY: this function has pushed these values. They may fill the stack.
        unsafe { ffi::lua_settop(self.state, ffi::lua_gettop(self.state) - self.pushed) };
        self.pushed = 0;
        if matches!(error, Error::MemoryError(_)) {
            error = self.run().abort(Aborted::OutOfMemory);
        }
        // The prelude replaces its own name by the line of the script.
        let pushed = match (&error, error.downcast_ref()) {
            (_, Some(ErrorReply(text))) => self.push_tagged(c"err", Value::String(text)),
            (Error::RuntimeError(text), _) => {
                self.push_string(format!("prelude:0: {text}").as_bytes())
            }
            _ => self.push_string(format!("prelude:0: {error}").as_bytes()),
        };
        // Unwinding is cheaper through a frame that has nothing to drop.
        drop(error);
        // Only a long text fails, and the error for that is short.
        pushed.unwrap_or_else(|error| self.raise(error));
        // SAFETY: rule 1. The error is on top.
        unsafe { ffi::lua_error(self.state) }
    }
}

/// A table on a stack. Reading it runs no code of the script: metamethods do not count.
#[derive(Clone, Copy)]
pub struct Table<'s> {
    stack: &'s Stack<'s>,
    slot: c_int,
}

impl Table<'_> {
    /// The result of Lua's `#`.
    pub fn len(self) -> usize {
        // SAFETY: the slot holds a table, by rule 3.
        unsafe { ffi::lua_objlen(self.stack.state, self.slot) }
    }

    /// True if it has a key other than the indexes from 1 to its length.
    pub fn has_other_keys(self) -> bool {
        let state = self.stack.state;
        // SAFETY: the slot holds a table. Luau checks the position.
        unsafe {
            // Luau keeps these indexes in an array, with which a traversal begins.
            let has_next = ffi::lua_rawiter(state, self.slot, saturated(self.len())) >= 0;
            if has_next {
                ffi::lua_pop(state, 2);
            }
            has_next
        }
    }

    /// Lends an element to `read`. Indexes start at 1.
    pub fn element<T>(self, index: usize, read: impl FnOnce(Value<'_>) -> T) -> T {
        let state = self.stack.state;
        // SAFETY: the slot holds a table, and each branch pushes one value.
        unsafe {
            if let Ok(index) = c_int::try_from(index) {
                ffi::lua_rawgeti_(state, self.slot, index);
            } else {
                ffi::lua_pushnumber(state, index as f64);
                ffi::lua_rawget(state, self.slot);
            }
            self.lend_top(read)
        }
    }

    /// Lends the value of a field to `read`.
    pub fn field<T>(self, name: &CStr, read: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot holds a table, and the call pushes one value.
        unsafe {
            ffi::lua_rawgetfield(self.stack.state, self.slot, name.as_ptr());
            self.lend_top(read)
        }
    }

    /// Lends the metatable, or nil, to `read`.
    pub fn metatable<T>(self, read: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot exists, and the call pushes one value unless it returns 0.
        unsafe {
            match ffi::lua_getmetatable(self.stack.state, self.slot) {
                0 => read(Value::Nil),
                _ => self.lend_top(read),
            }
        }
    }

    /// Lends each key and its value to `visit`, in the order of `pairs`.
    pub fn for_each(self, visit: &mut dyn FnMut(Value<'_>, Value<'_>) -> Result<()>) -> Result<()> {
        let (state, mut position) = (self.stack.state, 0);
        // SAFETY: the slot holds a table. Each step pushes two values, which `visit` cannot keep.
        unsafe {
            let top = ffi::lua_gettop(state);
            loop {
                position = ffi::lua_rawiter(state, self.slot, position);
                if position < 0 {
                    return Ok(());
                }
                let result = visit(self.stack.value(top + 1), self.stack.value(top + 2));
                ffi::lua_pop(state, 2);
                result?;
            }
        }
    }

    /// Lends the top value to `read`, and pops it.
    ///
    /// # Safety
    /// The caller has pushed it.
    unsafe fn lend_top<T>(self, read: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: `read` cannot keep the value, and leaves the stack as it is, by rule 3.
        unsafe {
            let result = read(self.stack.value(ffi::lua_gettop(self.stack.state)));
            ffi::lua_pop(self.stack.state, 1);
            result
        }
    }
}
