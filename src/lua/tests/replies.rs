//! Values and errors between a script and its host.

use super::super::{Flags, number};
use super::*;

#[test]
fn results_are_converted_as_in_redis() {
    check(&[
        ("return {1, -2.9, 'a', true, false, {KEYS[1]}, nil, 3}", "[:1, :-2, a, :1, Null, [key]]"),
        ("return 1e100", ":-9223372036854775808"),
        ("return type", "Null"),
        ("", "Null"),
        ("return {ok = 'a\\r\\nb', 1}", "+a  b"),
        ("return {err = 'MY a\\nb', ok = 'no'}", "-MY a b"),
        ("return {ok = 1, 2}", "[:2]"),
        ("return setmetatable({}, {__index = error})", "[]"),
        ("redis.setresp(3) return {true, false}", "[Boolean(true), Boolean(false)]"),
        ("return true", ":1"),
    ]);
}

#[test]
fn every_kind_of_reply_goes_through_a_script_unchanged() {
    let bulk = |text: &str| Resp::Bulk(text.into());
    let reply = Resp::Array(vec![
        Resp::Status("OK".into()),
        Resp::Error("ERR no".into()),
        Resp::Integer(-(1 << 53)),
        Resp::Bulk(vec![0, 255]),
        Resp::Double(0.5),
        Resp::Boolean(false),
        Resp::Map(vec![(bulk("field"), Resp::Integer(1))]),
        Resp::Set(vec![bulk("member")]),
        Resp::Array(vec![Resp::Array(Vec::new()), Resp::Array(vec![Resp::Map(Vec::new())])]),
        Resp::BigNumber("123".into()),
        Resp::Verbatim { format: *b"txt", text: "a\nb".into() },
    ]);
    let mut bench = Bench::new();
    bench.host.borrow_mut().reply = Some(reply.clone());
    assert_eq!(bench.run("redis.setresp(3) return redis.call('reply')"), Ok(reply));

    bench.host.borrow_mut().reply = Some(Resp::Null);
    assert_eq!(bench.show("redis.setresp(3) return type(redis.call('reply'))"), "nil");
    assert_eq!(bench.show("return type(redis.call('reply'))"), "boolean");
}

#[test]
fn commands_get_strings_and_numbers() {
    check(&[
        ("return server.call('set', KEYS[1], ARGV[2], #ARGV)", "set key two 2"),
        ("return redis.call(2^53, 0.1, -1/0, 1e20, 1e-7)", "9007199254740992 0.1 -inf 1e+20 1e-7"),
        ("return redis.pcall('set', {})", "-ERR Lua redis lib command arguments must be *"),
        ("redis.call()", "-ERR Please specify at least one argument for this redis lib call *"),
    ]);
}

#[test]
fn numbers_print_as_in_c() {
    let cases = [(0.0, "0"), (-0.0, "-0"), (100.0, "100"), (1e14, "1e+14"), (1e-5, "1e-05")];
    for (number, text) in cases {
        assert_eq!(number::general(number, 14), text);
    }
    assert_eq!(number::general(0.000_123_456, 3), "0.000123");
    assert_eq!([-999.0, 1000.0].map(|it| number::general(it, 3)), ["-999", "1e+03"]);
    assert_eq!(number::general(999.9, 3), "1e+03");
}

#[test]
fn an_error_names_its_script_and_line() {
    check(&[
        ("\nredis.call('fail')", "-WRONGTYPE no script: SHA, on @user_script:2."),
        ("#!lua\nerror('a\\nb')", "-ERR user_script:2: a b script: SHA, on @user_script:2."),
        ("error({err = 'MY own'})", "-MY own script: SHA, on @user_script:1."),
        ("error({})", "-ERR unknown error script: SHA, on @user_script:1."),
        ("error()", "-ERR nil script: SHA, on @user_script:1."),
        ("\n\nbit.bnot()", "-ERR user_script:3: bad argument #1 to 'bnot' (number expected, *"),
        ("\nstring.format('%d', {})", "-ERR user_script:2: invalid argument #2 to 'format' *"),
        ("--[[\n]] return (", "-ERR Error compiling script (new function): user_script:2: *"),
    ]);
}

#[test]
fn a_script_catches_errors_as_strings_and_tables() {
    check(&[
        ("return redis.pcall('fail').err", "WRONGTYPE no"),
        ("return {pcall(redis.call, 'fail')}", "[Null, WRONGTYPE no]"),
        ("return {pcall(cjson.encode, type)}", "[Null, Cannot serialise function: type not *"),
        ("return {xpcall(function() redis.call('fail') end, type)}", "[Null, table]"),
        ("return {xpcall(bit.bnot, type)}", "[Null, string]"),
        ("return {xpcall(error, bit.bnot)}", "[Null, bad argument #1 *"),
        ("return {coroutine.resume(coroutine.create(bit.bnot))}", "[Null, user_script:1: bad *"),
        ("return {pcall(coroutine.wrap(redis.call), 'fail')}", "[Null, WRONGTYPE no]"),
    ]);
}

#[test]
fn the_other_functions_of_redis_answer() {
    check(&[
        ("return redis.error_reply('word')", "-ERR word"),
        ("return redis.error_reply('-MY own\\r\\n')", "-MY own"),
        ("return redis.status_reply(1)", "-ERR wrong number or type of arguments"),
        ("return redis.sha1hex('')", "da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        ("return {redis.acl_check_cmd('get'), redis.acl_check_cmd('set')}", "[:1, Null]"),
        ("redis.acl_check_cmd('fail')", "-ERR Invalid command script: *"),
        ("redis.set_repl(redis.REPL_NONE) return redis.replicate_commands()", ":1"),
        ("redis.set_repl(4)", "-ERR Invalid replication flags. *"),
        ("redis.setresp(4)", "-ERR RESP version must be 2 or 3. *"),
        ("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}", "[7.4.0, :459776]"),
        ("return tostring(os.clock())", "1.5"),
    ]);
    let mut bench = Bench::new();
    bench.show("redis.log(redis.LOG_WARNING, 'a', 1/4, {})");
    assert_eq!(bench.host.borrow().log, [(3, b"a 0.25".to_vec())]);
}

#[test]
fn a_shebang_declares_flags() {
    let mut engine = Engine::new(MEMORY_BYTES_MAX);
    let mut compile = |text: &str| {
        let flags = engine.compile(&sha(text.as_bytes()), text.as_bytes());
        flags.map_err(|reply| String::from_utf8(reply).unwrap())
    };
    let plain = Flags { has_shebang: true, ..Flags::default() };
    assert_eq!(compile("return 1"), Ok(Flags::default()));
    assert_eq!(compile("#!lua flags=\r\n"), Ok(plain));
    assert_eq!(
        compile("#!lua flags=no-writes,no-cluster flags=allow-oom\n"),
        Ok(Flags { no_writes: true, allow_oom: true, ..plain })
    );
    for (text, reply) in [
        ("#!lua", "ERR Invalid script shebang"),
        ("#!js\n", "ERR Unexpected engine in script shebang: #!js"),
        ("#!lua name=a\n", "ERR Unknown lua shebang option: name=a"),
        ("#!lua flags=fast\n", "ERR Unexpected flag in script shebang: fast"),
    ] {
        assert_eq!(compile(text), Err(reply.into()));
    }
}
