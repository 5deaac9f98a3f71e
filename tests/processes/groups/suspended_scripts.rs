//! Scripts that need many replies of another group, one after the other.

use super::{ask, assert_error, expect};
use crate::common::client::{Reply, Resp};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

/// Sums the keys of [`filled`]. Each run leaves a refusal in `ACL LOG`.
const SUM: &str = "redis.pcall('ECHO', 'run') local sum = 0 \
    for i = 1, 1000 do sum = sum + redis.call('GET', 'k' .. i) end return sum";

/// Computes that sum by writes that count against the budget of work.
const SKETCH_SUM: &str = "redis.pcall('ECHO', 'run') local sum = 0 for i = 1, 500 do \
    sum = sum + redis.call('CMS.INCRBY', 's' .. i, 'x', 1001)[1] end return sum";

/// Computes that sum in a callback of `gsub`, within a coroutine that yields each number.
const NESTED_SUM: &str = "redis.pcall('ECHO', 'run') local sum = 0 \
    local function get(key) return 0 + redis.call('GET', key) end \
    local next_number = coroutine.wrap(function() \
    for i = 1, 1000 do coroutine.yield((('k' .. i):gsub('.+', get))) end end) \
    for _ = 1, 1000 do sum = sum + next_number() end return sum";

/// Writes, and then makes ever new calls that fail on a guess.
const ENDLESS: &str = "redis.call('INCR', 'k1') \
    for i = 1, 1e9 do local _ = 0 + redis.call('GETRANGE', 'k' .. i % 1000 + 1, 0, i) end";

/// Two groups with a function for each script. The keys `k1` to `k1000` hold their numbers.
fn filled() -> Groups {
    let groups = Groups::halved([1, 1], &["--request-timeout", "60000"]);
    let client = &mut groups.node(1).resp();
    let pairs: Vec<String> = (1..=1000).map(|at| format!("k{at} {at}")).collect();
    expect(client, &format!("MSET {}", pairs.join(" ")), "+OK");
    let library = format!(
        "#!lua name=long\nredis.register_function('sum', function() {SUM} end) \
         redis.register_function('endless', function() {ENDLESS} end)"
    );
    assert_eq!(client.call(&["FUNCTION", "LOAD", &library]).unwrap(), *"long");
    groups
}

fn await_suspended(client: &mut Resp, count: &str) {
    let has_count = || (client.info("scripts_suspended") == count).then_some(());
    eventually(&format!("{count} scripts are suspended"), SOON, has_count);
}

#[test]
fn a_script_does_not_run_again_for_each_key_of_another_group() {
    let _shared = shared();
    let groups = filled();
    let client = &mut groups.node(1).resp();
    expect(client, "CONFIG SET script-time-limit 60000", "+OK");
    expect(client, "ACL SETUSER counted on >secret ~* +@all -echo", "+OK");
    expect(client, "AUTH counted secret", "+OK");
    let create = "for i = 1, 500 do redis.call('CMS.INITBYDIM', 's' .. i, 1, 1) end";
    assert_eq!(client.call(&["EVAL", create, "0"]).unwrap(), Reply::Nil);
    for request in [
        ["EVAL", SKETCH_SUM, "0"],
        ["EVAL_RO", SUM, "0"],
        ["EVAL", NESTED_SUM, "0"],
        ["FCALL", "sum", "0"],
    ] {
        expect(client, "ACL LOG RESET", "+OK");
        assert_eq!(client.call(&request).unwrap(), Reply::Integer(500_500));
        let runs = ask(client, "ACL LOG").items()[0].items()[1].number().unwrap();
        assert!(runs < 100, "{} has run {runs} times", request[0]);
    }
    let (increment, sum) = (vec!["INCR", "k1"], vec!["EVAL", SUM, "0"]);
    let requests = [vec!["MULTI"], increment.clone(), sum.clone(), increment, sum, vec!["EXEC"]];
    let replies = client.pipeline(&requests).unwrap();
    assert_eq!(format!("{:?}", replies[5]), "[:2, :500501, :3, :500502]");
}

#[test]
fn a_suspended_script_blocks_no_other_one_and_ends_by_a_kill_or_with_its_group() {
    let _shared = shared();
    let mut groups = filled();
    let (client, other) = (&mut groups.node(1).resp(), &mut groups.node(1).resp());
    let (script, function) = (["EVAL", ENDLESS, "0"], ["FCALL", "endless", "0"]);
    for (request, kind, other_kind) in
        [(script, "SCRIPT", "FUNCTION"), (function, "FUNCTION", "SCRIPT")]
    {
        client.send(&request).unwrap();
        await_suspended(other, "1");
        expect(other, "SCRIPT FLUSH", "+OK");
        assert_eq!(other.call(&["EVAL", SUM, "0"]).unwrap(), Reply::Integer(500_500));
        assert_error(&ask(other, &format!("{other_kind} KILL")), &["NOTBUSY"]);
        let kill = || ask(other, &format!("{kind} KILL")).is_ok().then_some(());
        eventually("the script is killed", SOON, kill);
        assert_error(&client.receive().unwrap(), &["killed"]);
        expect(client, "GET k1", r#""1""#);
    }
    client.send(&script).unwrap();
    await_suspended(other, "1");
    groups.second.nodes[0].kill();
    await_suspended(other, "0");
}
