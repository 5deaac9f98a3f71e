//! Values, errors and panics on their way between Rust and Lua.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mlua::{Error, Lua};

use super::*;
use crate::vm::{Stack, Value, Vm};

#[test]
fn an_error_of_luau_runs_the_destructors_of_rust() {
    let (mut vm, shared) = (Vm::new(Lua::new()).unwrap(), Rc::new(()));
    vm.lua().set_memory_limit(MEMORY_BYTES_MAX).unwrap();
    let result = vm.enter(|stack| {
        let _held = Rc::clone(&shared);
        stack.push_table(MEMORY_BYTES_MAX, 0);
        Ok(())
    });
    assert!(matches!(result, Err(Error::MemoryError(_))));
    assert_eq!(Rc::strong_count(&shared), 1);
}

#[test]
fn a_misuse_of_the_stack_panics_before_luau_sees_it() {
    let misuses: [fn(&mut Stack<'_>); 8] = [
        |stack| _ = stack.peek(2),
        |stack| stack.set_element(1),
        |stack| stack.set_field(c"name"),
        |stack| _ = stack.set_pair(),
        |stack| stack.set_metatable(),
        |stack| stack.set_readonly(true),
        |stack| stack.call(2),
        |stack| stack.xpcall(1),
    ];
    let mut vm = Vm::new(Lua::new()).unwrap();
    for misuse in misuses {
        let body = |stack: &mut Stack<'_>| {
            stack.push(Value::Nil)?;
            stack.push(Value::Nil).map(|()| misuse(stack))
        };
        assert!(catch_unwind(AssertUnwindSafe(|| vm.enter(body))).is_err());
    }
}

#[test]
#[should_panic(expected = "Utf8Error")]
fn no_script_can_catch_a_panic_within_a_reply() {
    let mut bench = Bench::new();
    bench.host.borrow_mut().reply = Some(Resp::Array(vec![Resp::Status(vec![0xff])]));
    let _ = bench.run("pcall(coroutine.wrap(redis.call), 'reply')");
}

#[test]
fn the_stack_grows_for_many_results_and_deep_tables() {
    check(&[
        ("return select('#', cmsgpack.unpack(('x'):rep(1e4)))", ":10000"),
        ("return #cjson.encode(cjson.decode(('['):rep(100) .. (']'):rep(100)))", ":200"),
    ]);
}

#[test]
fn functions_in_rust_use_the_stack_of_their_coroutine() {
    let body = "collectgarbage() return redis.call(loadstring('return KEYS[1]')(), bit.bnot(0))";
    check(&[(&format!("return coroutine.wrap(function() {body} end)()"), "key -1")]);
}

#[test]
fn a_tag_is_found_however_a_list_was_filled() {
    for len in 0..20 {
        let fill = format!("local t = {{ok = 'yes'}} for i = {len}, 1, -1 do t[i] = i end");
        check(&[(&format!("{fill} return t"), "+yes")]);
    }
}
