//! Time, memory and the thread's stack.

use super::*;

/// Each way to catch an error of the function `f`.
const CATCHERS: [&str; 5] = [
    "pcall(f)",
    "xpcall(f, function() return 1 end)",
    "xpcall(error, f)",
    "coroutine.resume(coroutine.create(f))",
    "pcall(coroutine.wrap(f))",
];

/// A list that holds one string of 100 kB a thousand times.
const REPEATED: &str = "local s, t = ('x'):rep(1e5), {} for i = 1, 1000 do t[i] = s end";

#[test]
fn no_script_can_catch_a_stop() {
    let mut bench = Bench::new();
    bench.host.borrow_mut().questions_max = Some(2);
    for body in ["while true do end", "redis.pcall('stop')"] {
        for catcher in CATCHERS {
            let script = format!("local function f() {body} end {catcher} redis.call('get')");
            assert_eq!(bench.run(&script), Err(Aborted::Stopped), "{script}");
        }
    }
    assert_eq!(bench.show("return 1"), ":1");
}

#[test]
#[should_panic(expected = "the test has set no reply")]
fn no_script_can_catch_a_panic_of_the_host() {
    let _ = Bench::new().run("pcall(redis.call, 'reply')");
}

#[test]
fn the_host_is_asked_while_a_library_computes() {
    let mut bench = Bench::new();
    bench.host.borrow_mut().questions_max = Some(3);
    for script in [
        "return ('a'):rep(50):find(('a*'):rep(30) .. 'b')",
        "table.sort({('x'):rep(2000):byte(1, -1)})",
        "table.foreach({('x'):rep(5000):byte(1, -1)}, math.randomseed)",
        "cjson.decode('[' .. ('1,'):rep(5000) .. '1]')",
        "local t = {} t[1], t[2] = t, t cmsgpack.pack(t)",
        "local t = {} t[1], t[2] = t, t return t",
        // Few steps, but each goes through a long string.
        "local s = ('x'):rep(5e5) for _ = 1, 50 do s:find('y') end",
    ] {
        assert_eq!(bench.run(script), Err(Aborted::Stopped), "{script}");
    }
}

#[test]
fn a_search_without_safepoints_is_linear_or_refused() {
    check(&[
        ("return ('x'):rep(2e5):find(('x'):rep(1e5) .. 'y')", "Null"),
        ("return ('x'):rep(1e5):match('[' .. ('y'):rep(1e5) .. 'x]*')", "-ERR user_script:1: pat*"),
    ]);
}

#[test]
fn no_script_can_catch_the_end_of_its_memory() {
    let mut bench = Bench::new();
    for body in [
        "string.rep('x', 1e8)",
        "cjson.encode(t)",
        // Here Luau throws through functions in Rust.
        "cjson.decode('[' .. ('{},'):rep(1e5) .. '1]')",
        "cmsgpack.unpack('\\220\\255\\255' .. ('\\144'):rep(65535))",
        // Here the stack cannot grow.
        "cmsgpack.unpack(s .. s)",
        "struct.unpack(('b'):rep(2e5), s .. s)",
    ] {
        for catcher in CATCHERS {
            let script = format!("{REPEATED} local function f() {body} end {catcher} return 1");
            assert_eq!(bench.run(&script), Err(Aborted::OutOfMemory), "{script}");
        }
    }
    assert_eq!(bench.show("return 1"), ":1");
}

#[test]
fn memory_outside_of_lua_counts() {
    let mut bench = Bench::new();
    for rest in [
        "return t",
        "redis.pcall(unpack(t))",
        "redis.log(0, unpack(t))",
        "cmsgpack.pack(t)",
        "struct.pack(('s'):rep(#t), unpack(t))",
        "loadstring(s)",
    ] {
        assert_eq!(bench.run(&format!("{REPEATED} {rest}")), Err(Aborted::OutOfMemory), "{rest}");
    }
    bench.host.borrow_mut().reply = Some(Resp::Bulk(vec![0; 2 * MEMORY_BYTES_MAX]));
    assert_eq!(bench.run("pcall(redis.call, 'reply')"), Err(Aborted::OutOfMemory));
}

#[test]
fn garbage_and_the_cache_take_nothing_from_a_script() {
    let mut bench = Bench::new();
    // Together they are more than the bound.
    for number in 0..6 {
        bench.show(&format!("return #[[{number}{}]]", "x".repeat(MEMORY_BYTES_MAX / 5)));
    }
    let script =
        "local y = ('y'):rep(1.4e6) for i = 1, 50 do string.rep('x', 1e5 + i) end return 1";
    for _ in 0..3 {
        assert_eq!(bench.show(script), ":1");
    }
}

#[test]
fn the_cache_forgets_old_scripts() {
    let mut bench = Bench::new();
    let mut heap_kb = |number: usize| {
        let script = format!("return gcinfo(), [[{number}{}]]", "x".repeat(1_000_000));
        bench.show(&script)[1..].parse::<usize>().unwrap()
    };
    let largest = (0..14).map(&mut heap_kb).max().unwrap();
    assert!(largest < 12_000, "{largest} kB");
    assert!(bench.show(&" ".repeat(2 << 20)).contains("the script is longer than"));
}

#[test]
fn nesting_ends_with_an_error() {
    let deep = || {
        let mut bench = Bench::new();
        bench.engine = Engine::new(64 << 20);
        let result = bench.show("local t = {} t[1] = t return t");
        assert_eq!(result.trim_matches(['[', ']']), "-ERR reached lua stack limit");
        for body in [
            "cjson.decode_max_depth(1e6) cjson.decode(('{\"a\":'):rep(1e4))",
            "local t = {} t.t = t cjson.encode_max_depth(1e6) cjson.encode(t)",
            "cmsgpack.unpack(('\\129\\1'):rep(1e4))",
            "assert(loadstring('return ' .. ('{'):rep(1e4)))",
            "assert(loadstring(('if a then '):rep(1e4)))",
            "local function g() g() end g()",
        ] {
            // The body runs below as many calls from C as Luau allows.
            let script = format!(
                "local function f(n) if n == 0 then {body} end \
                 string.gsub('x', '.', function() f(n - 1) end) end f(190)"
            );
            let reply = bench.show(&script);
            assert!(reply.starts_with("-ERR") && !reply.contains("C stack"), "{body}: {reply}");
        }
    };
    let thread = std::thread::Builder::new().stack_size(super::super::STACK_BYTES_MIN);
    thread.spawn(deep).unwrap().join().unwrap();
}

#[test]
fn a_script_can_return_a_list_that_fills_its_heap() {
    let (mut bench, count) = (Bench::new(), MEMORY_BYTES_MAX * 3 / 4 / 1000);
    let items = (0..count).map(|number| Resp::Bulk(format!("{number:0990}").into()));
    bench.host.borrow_mut().reply = Some(Resp::Array(items.collect()));
    let result = bench.run("return redis.call('reply')");
    assert!(matches!(result, Ok(Resp::Array(items)) if items.len() == count));
}

#[test]
fn the_limit_of_the_heap_holds_within_a_reply_and_after_a_failed_conversion() {
    let mut bench = Bench::new();
    // The tables of the first list fill the heap. The second one has a single string.
    for list in [vec![Resp::Double(1.0); 50_000], vec![Resp::Bulk(vec![0; 100_000]); 30]] {
        bench.host.borrow_mut().reply = Some(Resp::Array(list));
        assert_eq!(bench.run("pcall(redis.call, 'reply')"), Err(Aborted::OutOfMemory));
    }
    bench.host.borrow_mut().reply = Some(Resp::Set(vec![Resp::Null]));
    for call in ["redis.call, 'reply'", "cjson.decode, '[1'", "cmsgpack.unpack, '\\129\\192\\1'"] {
        let script = format!("redis.setresp(3) assert(not pcall({call})) string.rep('x', 1e7)");
        assert_eq!(bench.run(&script), Err(Aborted::OutOfMemory), "{call}");
    }
}
