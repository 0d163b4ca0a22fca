//! A safe interface to Lua's C API. It has all unsafe code of InsiDB's programs.
//!
//! A general binding wraps each step in a protected call, and each value in a reference. That costs more than a short command does. Here
//! Rust reads and writes Lua's stack directly, under these rules:
//!
//! 1. **Lua raises no error while Rust runs**, because its `longjmp` would skip destructors. So the allocator refuses nothing then, and
//!    [`Stack`] checks the heap itself. It calls no metamethod, and no userdata exists that could have a finalizer. Rust enters Lua only by a
//!    protected call, and raises errors only from frames that own nothing.
//! 2. **A borrowed value stays on the stack**, which keeps it from the collector. Nothing at or below the *floor* is popped. The floor covers
//!    the arguments, and the values that are being visited.
//! 3. **No table changes during a visit**, so a traversal always finds its last key.
//! 4. **Each push first reserves its slot.**
//! 5. **A panic does not unwind through C.** It stops the script, and resumes after the protected call.
//!
//! `fuzz.rs` exercises all this, in CI under valgrind.
#![expect(unsafe_code, reason = "see above")]

use std::{
    any::Any,
    cell::Cell,
    ffi::{CStr, c_int, c_void},
    marker::PhantomData,
    mem,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    ptr,
    rc::Rc,
    slice,
    sync::OnceLock,
};

use mlua_sys::*;

use crate::{
    Error,
    failure::{Failure, Result},
    limits::{INSTRUCTIONS_PER_CHECK, Limits},
    location::{CallSite, Frame, SANDBOX_CHUNK},
};

mod blocks;

/// A library function. Its results are the values that it leaves on the stack.
pub(super) type Function = fn(&Stack<'_>) -> Result;

/// A Lua value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Value<'a> {
    Nil,
    /// `cjson.null`
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    Table(Slot<'a>),
    Function(Slot<'a>),
    Thread(Slot<'a>),
}

/// A position on the stack.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Slot<'a>(c_int, PhantomData<&'a ()>);

/// What the allocator, the hook and the library functions of one interpreter share.
pub(super) struct Shared {
    pub(super) limits: Limits,
    pub(super) call_site: CallSite,
    /// The state of `math.random`.
    pub(super) random: Cell<u64>,
    is_in_lua: Cell<bool>,
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

/// A Lua interpreter with the standard libraries that touch nothing outside it.
pub(super) struct Machine {
    state: *mut lua_State,
    /// Lua has a pointer to it, which moving a box would invalidate.
    shared: Rc<Shared>,
}

// SAFETY: Lua keeps nothing in its thread, and only this value leads to the state and to `shared`.
unsafe impl Send for Machine {}

/// The arguments of a call, and the values that were pushed after them.
pub(super) struct Stack<'a> {
    state: *mut lua_State,
    pub(super) shared: &'a Shared,
    pub(super) limits: &'a Limits,
    /// The name of the function that was called, or empty outside a call.
    name: &'static str,
    count: c_int,
    floor: Cell<c_int>,
    /// The last slot that is known to exist.
    reserved: c_int,
}

impl Machine {
    /// Runs `sandbox.lua` on the value that `host` pushes. Its results become the arguments of each [`Machine::stack`].
    pub(super) fn new(limits: Limits, host: Function) -> Result<Self> {
        static BYTECODE: OnceLock<Vec<u8>> = OnceLock::new();
        let (call_site, random, is_in_lua, panic) = Default::default();
        let shared = Rc::new(Shared { limits, call_site, random, is_in_lua, panic });
        let source = concat!(include_str!("sandbox.lua"), include_str!("runner.lua"));
        let code = BYTECODE.get().map_or(source.as_bytes(), |code| code);
        // SAFETY: `shared` outlives the state. No allocation fails, a new stack has 20 slots, and the bytecode is this process's own.
        unsafe {
            let machine = Self { state: lua_newstate(allocate, Rc::as_ptr(&shared).cast_mut().cast()), shared };
            let state = machine.state;
            lua_gc(state, LUA_GCSTOP, 0);
            for open in [luaopen_base, luaopen_table, luaopen_string, luaopen_math] {
                lua_pushcfunction(state, open);
                lua_call(state, 0, 0);
            }
            let stack = Stack::new(state, "");
            assert_eq!(luaL_loadbuffer(state, code.as_ptr().cast(), code.len(), SANDBOX_CHUNK.as_ptr()), LUA_OK);
            BYTECODE.get_or_init(|| {
                let mut bytecode = Vec::<u8>::new();
                lua_dump_(state, append, (&raw mut bytecode).cast());
                bytecode
            });
            host(&stack).and_then(|()| stack.call(1))?;
            lua_sethook(state, Some(hook), LUA_MASKCALL | LUA_MASKCOUNT, INSTRUCTIONS_PER_CHECK.into());
            Ok(machine)
        }
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.shared.limits
    }

    /// Runs `work` on the interpreter's own stack.
    pub(super) fn stack<T>(&mut self, work: impl FnOnce(&Stack<'_>) -> T) -> T {
        // SAFETY: the state is alive, and borrowed exclusively.
        let stack = unsafe { Stack::new(self.state, "") };
        let result = work(&stack);
        stack.clear();
        result
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // SAFETY: nothing borrows the state any more.
        unsafe { lua_close(self.state) }
    }
}

impl Stack<'_> {
    /// # Safety
    /// `state` belongs to a live [`Machine`], and its present frame has no other `Stack`. With a name, that frame is a [`library_function`].
    unsafe fn new(state: *mut lua_State, name: &'static str) -> Self {
        // SAFETY: by the caller.
        let (shared, count) = unsafe { (shared(state), lua_gettop(state)) };
        let reserved = LUA_MINSTACK + if name.is_empty() { 0 } else { count };
        Self { state, shared, limits: &shared.limits, name, count, floor: count.into(), reserved }
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// The number of arguments.
    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    /// The number of values above the floor.
    pub(super) fn pushed(&self) -> usize {
        (self.top() - self.floor.get()) as usize
    }

    /// An argument, counted from 1. A missing one is nil.
    pub(super) fn value(&self, position: usize) -> Value<'_> {
        // SAFETY: arguments are never popped.
        if (1..=self.count()).contains(&position) { unsafe { self.read(position as c_int) } } else { Value::Nil }
    }

    /// An argument as a string. A number is converted in its place.
    pub(super) fn as_string(&self, position: usize) -> Option<&[u8]> {
        let is_text = matches!(self.value(position), Value::Text(_) | Value::Number(_));
        // SAFETY: arguments are never popped.
        is_text.then(|| unsafe { self.text(position as c_int) })
    }

    /// The value that the function was [created with](Stack::push_function).
    pub(super) fn bound_value(&self) -> Value<'_> {
        // SAFETY: a library function has two upvalues, which never change.
        if self.name.is_empty() { Value::Nil } else { unsafe { self.read(lua_upvalueindex(2)) } }
    }

    pub(super) fn push<'v>(&self, value: impl Into<Value<'v>>) -> Result {
        let (value, state) = (value.into(), self.state);
        self.reserve(if let Value::Text(text) = value { text.len() } else { 0 })?;
        // SAFETY: the slot is reserved. A position beyond the top reads as nil.
        unsafe {
            match value {
                Value::Nil => lua_pushnil(state),
                Value::Null => lua_pushlightuserdata(state, ptr::null_mut()),
                Value::Boolean(truth) => lua_pushboolean(state, truth.into()),
                Value::Number(number) => lua_pushnumber(state, number),
                Value::Text([]) => lua_pushlstring_(state, c"".as_ptr(), 0),
                Value::Text(text) => lua_pushlstring_(state, text.as_ptr().cast(), text.len()),
                Value::Table(slot) | Value::Function(slot) | Value::Thread(slot) => lua_pushvalue(state, slot.0),
            }
        }
        Ok(())
    }

    /// Pushes a new table, with memory for so many elements.
    pub(super) fn push_table(&self, elements: usize) -> Result {
        let elements = elements.min(1 << 24);
        // SAFETY: the slot is reserved, and the size is below Lua's limit.
        self.reserve(16 * elements).map(|()| unsafe { lua_createtable(self.state, elements as c_int, 0) })
    }

    pub(super) fn push_function(&self, function: &'static (&str, Function), bound: Value<'_>) -> Result {
        assert!(!function.0.is_empty());
        self.reserve(0)?;
        // SAFETY: the slot is reserved.
        unsafe { lua_pushlightuserdata(self.state, ptr::from_ref(function).cast_mut().cast()) };
        // SAFETY: both upvalues are on the stack. Scripts cannot read or change upvalues.
        self.push(bound).map(|()| unsafe { lua_pushcclosure(self.state, library_function, 2) })
    }

    /// Pops a value and its key into the table below them.
    pub(super) fn set_pair(&self) -> Result {
        self.expect_unvisited(3);
        // SAFETY: the three slots exist, and the keys that Lua refuses are refused here.
        unsafe {
            match self.read(-2) {
                Value::Nil => return Err(Failure::library("table index is nil")),
                Value::Number(key) if key.is_nan() => return Err(Failure::library("table index is NaN")),
                _ => lua_rawset(self.state, self.table(-3)),
            }
        }
        Ok(())
    }

    /// Pops a value into the table below it.
    pub(super) fn set_element(&self, index: usize) {
        self.expect_unvisited(2);
        // SAFETY: both slots exist.
        unsafe { lua_rawseti_(self.state, self.table(-2), index as c_int) }
    }

    /// Moves the last value before all others that were pushed.
    pub(super) fn move_to_front(&self) {
        self.expect_unvisited(1);
        // SAFETY: only slots above the floor move.
        unsafe { lua_insert(self.state, self.count + 1) }
    }

    /// Pops the last value. Returns it if it is a number, or a string that Lua reads as one.
    pub(super) fn pop_number(&self) -> Option<f64> {
        // SAFETY: the slot exists.
        self.pop(|_| unsafe { (lua_isnumber(self.state, -1) != 0).then(|| lua_tonumber(self.state, -1)) })
    }

    /// Visits the last value, and pops it.
    pub(super) fn pop<T>(&self, visit: impl FnOnce(Value<'_>) -> T) -> T {
        let top = self.top();
        let floor = self.floor.replace(top);
        assert!(floor < top);
        // SAFETY: the floor covers the value during the visit, which it cannot outlive.
        let result = visit(unsafe { self.read(top) });
        self.floor.set(floor);
        // SAFETY: the slot is above the floor.
        unsafe { lua_settop(self.state, top - 1) };
        result
    }

    /// Pops all values above the floor.
    pub(super) fn clear(&self) {
        // SAFETY: the floor is never above the top.
        unsafe { lua_settop(self.state, self.floor.get()) }
    }

    /// Visits the value that a table has for a key.
    pub(super) fn get<'v, T>(
        &self,
        table: Slot<'_>,
        key: impl Into<Value<'v>>,
        visit: impl FnOnce(Value<'_>) -> Result<T>,
    ) -> Result<T> {
        // SAFETY: the key is on the stack.
        self.push(key).map(|()| unsafe { lua_rawget_(self.state, self.table(table.0)) })?;
        self.pop(visit)
    }

    /// Visits a table's keys and values while `visit` returns true. The time limit applies, because a table whose resize has failed may
    /// have no end.
    pub(super) fn traverse(
        &self,
        table: Slot<'_>,
        mut visit: impl FnMut(Value<'_>, Value<'_>) -> Result<bool>,
    ) -> Result {
        let (table, key) = (self.table(table.0), self.top() + 1);
        self.push(Value::Nil).and_then(|()| self.reserve(0))?;
        let mut goes_on = Ok(true);
        // SAFETY: both slots are reserved, the floor covers them during a visit, and no table changes then.
        unsafe {
            while matches!(goes_on, Ok(true)) && lua_next(self.state, table) != 0 {
                goes_on = self.pop(|value| self.limits.tick().and_then(|()| visit(self.read(key), value)));
            }
            lua_settop(self.state, key - 1);
        }
        goes_on.map(drop)
    }

    /// Calls a function of `sandbox.lua`, which lies below so many arguments. Its results replace them. It fails only at a limit.
    pub(super) fn call(&self, arguments: u8) -> Result {
        self.expect_unvisited(1 + usize::from(arguments));
        self.shared.is_in_lua.set(true);
        // SAFETY: the slots exist, and the call is protected.
        let status = unsafe { lua_pcall(self.state, arguments.into(), LUA_MULTRET, 0) };
        self.shared.is_in_lua.set(false);
        if let Some(panic) = self.shared.panic.take() {
            resume_unwind(panic);
        }
        if status == LUA_OK { Ok(()) } else { Err(self.limits.halt(Error::TooLarge)) }
    }

    /// Visits the function that is so many calls below the running one, if there is any.
    pub(super) fn frame<T>(&self, level: u8, visit: impl FnOnce(Frame<'_>) -> T) -> Option<T> {
        // SAFETY: the state is alive.
        unsafe { frame(self.state, level, visit) }
    }

    fn top(&self) -> c_int {
        // SAFETY: the state is alive.
        unsafe { lua_gettop(self.state) }
    }

    /// Reserves the next slot, for a value of this size.
    #[inline]
    fn reserve(&self, bytes: usize) -> Result {
        self.limits.check_heap(bytes)?;
        // SAFETY: growing the stack cannot fail here, and moves no string.
        let has_slot = self.top() < self.reserved || unsafe { lua_checkstack(self.state, 1) } != 0;
        if has_slot { Ok(()) } else { Err(self.limits.halt(Error::TooLarge)) }
    }

    fn expect_unvisited(&self, pushed: usize) {
        assert!(self.floor.get() == self.count && self.pushed() >= pushed);
    }

    fn table(&self, index: c_int) -> c_int {
        // SAFETY: a position beyond the top has no type. The callers have checked negative ones.
        assert_eq!(unsafe { lua_type(self.state, index) }, LUA_TTABLE);
        index
    }

    /// # Safety
    /// The value stays in its slot while the result is used.
    #[inline]
    unsafe fn read(&self, index: c_int) -> Value<'_> {
        // SAFETY: by the caller.
        unsafe {
            match lua_type(self.state, index) {
                LUA_TSTRING => Value::Text(self.text(index)),
                LUA_TNUMBER => Value::Number(lua_tonumber(self.state, index)),
                LUA_TBOOLEAN => Value::Boolean(lua_toboolean(self.state, index) != 0),
                LUA_TTABLE => Value::Table(Slot(index, PhantomData)),
                LUA_TFUNCTION => Value::Function(Slot(index, PhantomData)),
                LUA_TTHREAD => Value::Thread(Slot(index, PhantomData)),
                LUA_TLIGHTUSERDATA => Value::Null,
                _ => Value::Nil,
            }
        }
    }

    /// # Safety
    /// As [`Stack::read`], and the value is a string or a number.
    unsafe fn text(&self, index: c_int) -> &[u8] {
        let mut length = 0;
        // SAFETY: Lua's strings never move or change.
        unsafe {
            let start = lua_tolstring(self.state, index, &mut length);
            slice::from_raw_parts(start.cast(), length)
        }
    }

    fn push_failure(&self, failure: Failure) -> Result {
        self.clear();
        match failure {
            Failure::Library(text) => {
                self.push(Value::Text(&[self.frame(1, |caller| caller.location()).unwrap_or_default(), text].concat()))
            }
            Failure::Redis(text) => {
                self.push_table(0)?;
                self.push(Value::Text(b"err"))?;
                self.push(Value::Text(&text)).and_then(|()| self.set_pair())
            }
            Failure::Stopped => Err(failure),
        }
    }
}

impl Shared {
    /// Runs Rust code that Lua has called.
    #[inline]
    fn enter<T>(&self, work: impl FnOnce() -> Result<T>) -> Option<T> {
        self.is_in_lua.set(false);
        let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.panic.set(Some(panic));
            Err(self.limits.halt(Error::Aborted))
        });
        self.is_in_lua.set(true);
        result.ok()
    }
}

/// # Safety
/// `state` belongs to a [`Machine`] that outlives the result.
unsafe fn shared<'a>(state: *mut lua_State) -> &'a Shared {
    let mut shared = ptr::null_mut();
    // SAFETY: the machine has given this pointer to its allocator.
    unsafe {
        lua_getallocf(state, &mut shared);
        &*shared.cast()
    }
}

/// # Safety
/// `state` is alive.
unsafe fn frame<T>(state: *mut lua_State, level: u8, visit: impl FnOnce(Frame<'_>) -> T) -> Option<T> {
    // SAFETY: Lua fills the record, and ends the name with a zero.
    unsafe {
        let mut record: lua_Debug = mem::zeroed();
        let exists =
            lua_getstack(state, level.into(), &mut record) != 0 && lua_getinfo(state, c"Sl".as_ptr(), &mut record) != 0;
        exists.then(|| {
            visit(Frame {
                chunk: CStr::from_ptr(record.short_src.as_ptr()).to_bytes(),
                line: record.currentline.try_into().ok(),
            })
        })
    }
}

/// Calls the [`Function`] in its first upvalue.
unsafe extern "C-unwind" fn library_function(state: *mut lua_State) -> c_int {
    // SAFETY: only `push_function` creates such closures. A call has 20 free slots, and this frame owns nothing that needs a drop.
    unsafe {
        let &(name, function) = &*lua_touserdata(state, lua_upvalueindex(1)).cast::<(&str, Function)>();
        let stack = Stack::new(state, name);
        match stack
            .shared
            .enter(|| function(&stack).map(|()| true).or_else(|failure| stack.push_failure(failure).map(|()| false)))
        {
            Some(true) => return stack.top() - stack.count,
            Some(false) => {}
            None => {
                lua_settop(state, 0);
                lua_pushnil(state);
            }
        }
        lua_error(state)
    }
}

/// Enforces the limits. Coroutines inherit it.
unsafe extern "C-unwind" fn hook(state: *mut lua_State, event: *mut lua_Debug) {
    // SAFETY: Lua passes a valid event. A hook has 20 free slots, and this frame owns nothing that needs a drop.
    unsafe {
        let shared = shared(state);
        let check = || {
            if (*event).event == LUA_HOOKCOUNT {
                return shared.limits.check_in_hook(INSTRUCTIONS_PER_CHECK);
            }
            lua_getinfo(state, c"l".as_ptr(), event);
            if (*event).currentline < 0 {
                // The hook cannot fire inside a C function, so it checks the limits before one starts.
                return shared.limits.check_in_hook(0);
            }
            frame(state, 1, |caller| {
                shared.call_site.record(caller, || frame(state, 0, |callee| callee.is_in_sandbox()) == Some(true))
            });
            Ok(())
        };
        if shared.enter(check).is_none() {
            lua_pushnil(state);
            lua_error(state)
        }
    }
}

unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    // SAFETY: Lua passes the machine's pointer, and a block with the size that it was allocated with.
    unsafe {
        let shared = &*shared.cast::<Shared>();
        if new_bytes > isize::MAX as usize / 2
            || !shared.limits.resize_block(old_bytes, new_bytes, shared.is_in_lua.get())
        {
            return ptr::null_mut();
        }
        blocks::resize(block.cast(), old_bytes, new_bytes).cast()
    }
}

unsafe extern "C-unwind" fn append(
    _: *mut lua_State,
    piece: *const c_void,
    bytes: usize,
    buffer: *mut c_void,
) -> c_int {
    if bytes > 0 {
        // SAFETY: `Machine::new` passes its buffer, and Lua a piece of this size.
        unsafe { (*buffer.cast::<Vec<u8>>()).extend_from_slice(slice::from_raw_parts(piece.cast(), bytes)) };
    }
    0
}
