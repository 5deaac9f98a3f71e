//! A script cannot tell that it was suspended.

use super::{Aborted, Bench};

#[test]
fn a_script_is_suspended_wherever_luau_can_yield_and_has_the_same_reply() {
    let cases = [
        (2, "return {redis.call('a'), KEYS[1], server.pcall('fail'), ARGV[2]}"),
        (1, "return {pcall(function() return {pcall(redis.call, 'fail')} end)}"),
        (2, "redis.call('a')\nredis.call('fail')"),
        (1, "redis.call('a')\nreturn {pcall(function() return 1 + {} end)}"),
        (1, "return {xpcall(function() error(redis.call('a')) end, redis.call)}"),
        (1, "return {math.random(1e6), redis.call('a'), math.random(1e6)}"),
        (1, "return loadstring('return redis.call(1)')()"),
        (0, "return {redis.pcall(), pcall(redis.call, {})}"),
        (2, "return (string.gsub('ab', '.', redis.call))"),
        (2, "return {('a=1 b=2 c=3'):gsub('(%a)=()', redis.call, 2)}"),
        (1, "return {('ab'):gsub('.', function(it) return it == 'b' and redis.call(1) end)}"),
        (1, "return ('ab'):gsub('.', function(it) return {redis.call(it)} end)"),
        (0, "return ('ab'):gsub('(', redis.call)"),
        (0, "table.sort({1, 2}, function(a, b) return redis.call(a) < redis.call(b) end)"),
        (0, "return setmetatable({}, {__index = function() return redis.call('a') end}).x"),
        (1, "return coroutine.wrap(function() coroutine.yield(redis.call('a')) end)()"),
        (2, "return coroutine.wrap(coroutine.wrap(redis.call))('a') .. redis.call('b')"),
        (1, "return {coroutine.resume(coroutine.create(redis.call), 'fail')}"),
        (1, "coroutine.wrap(function() redis.call('a')\nreturn 1 + {} end)()"),
        (1, "return {select(2, pcall(coroutine.resume, 1)), redis.call('a')}"),
        (0, "return select('#', coroutine.wrap(coroutine.yield)(nil, false, nil))"),
        (0, "return -setmetatable({}, {__unm = coroutine.wrap(function() redis.call(1) end)})"),
        (0, "string.gsub = nil"),
        (0, "getmetatable('').__index = nil"),
        (0, "return {type(coroutine.running()), pcall(coroutine.yield)}"),
        (0, "coroutine.yield(false, true)"),
        (0, "redis.call = nil"),
        (0, "coroutine.yield = nil"),
        (0, "redis = nil"),
    ];
    let (mut plain, mut suspendable) = (Bench::new(), Bench::suspendable());
    let differences = cases.into_iter().filter_map(|(suspensions, script)| {
        let expected = (plain.show(script), suspensions);
        let found = (suspendable.show(script), std::mem::take(&mut suspendable.suspensions));
        (found != expected).then(|| format!("{script}: {found:?}, expected {expected:?}"))
    });
    let differences: Vec<String> = differences.collect();
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn the_bounds_of_a_script_hold_across_suspensions() {
    let mut bench = Bench::suspendable();
    let hoard = "local all = {} for i = 1, 100 do all[i] = redis.call(i):rep(1e5) end";
    assert_eq!(bench.run(hoard), Err(Aborted::OutOfMemory));
    assert_eq!(bench.run("pcall(redis.call, 'stop') return 1"), Err(Aborted::Stopped));
    bench.host.borrow_mut().questions_max = Some(3);
    assert_eq!(bench.run("while true do pcall(redis.call, 'a') end"), Err(Aborted::Stopped));
    assert_eq!(bench.show("return redis.call('a')"), "a");
}
