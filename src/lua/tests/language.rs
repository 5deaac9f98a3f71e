//! Where Luau differs from Lua 5.1, scripts get Lua 5.1.

use super::*;

#[test]
fn source_is_read_as_lua_5_1() {
    check(&[
        (r#"return "\x41\u{41}\z \q\65\\x\"""#, r#"x41u{41}z qA\x""#),
        ("return [==[\\x]] --]==] .. '--' --[[ ' ]] .. '`' -- `", "\\x]] ----`"),
        ("return 'a\0' .. [[\n\0\r\nb\r]]", "a\0\0\nb\n"),
        ("local continue, type = 1, 2 continue = continue + type return continue", ":3"),
        ("return `a`", "-ERR Error compiling script (new function): user_script:1: unexpected *"),
        ("return 1\0 error()", "-ERR Error compiling *"),
        ("return [[", "-ERR Error compiling *"),
        ("return '\\", "-ERR Error compiling *"),
    ]);
}

#[test]
fn numbers_become_text_with_14_digits() {
    check(&[
        ("return {tostring(1/3), tostring(1e14), tostring(-7)}", "[0.33333333333333, 1e+14, -7]"),
        ("return ('%d%% %5s %.1f'):format(1.5, 0.1 + 0.2, 0.25001)", "1%   0.3 0.3"),
        (
            "return {string.len(0.1 + 0.2), string.sub(1e15, 2), string.match(1/3, '.*')}",
            "[:3, e+15, 0.33333333333333]",
        ),
        ("return ('%d'):format(2^53)", "9007199254740992"),
        ("local t = {1, 0.1 + 0.2, 'a'} return {table.concat(t, ' '), type(t[2])}", "[1 0.3 a, n*"),
        ("return table.concat({1, 2, 1e15, 4}, '-', 2, 3)", "2-1e+15"),
    ]);
}

#[test]
fn the_library_is_that_of_lua_5_1() {
    check(&[
        (
            "return {table.getn({1, 2}), math.mod(7, 4), math.pow(2, 3), unpack({5})}",
            "[:2, :3, :8*",
        ),
        ("return {#{unpack({}, 1, 7999)}, (pcall(unpack, {}, 1, 8000))}", "[:0, Null]"),
        ("return string.gfind('a b', '%a')()", "a"),
        ("return {('a-b'):gsub('%-', '%%%-%0')}", "[a%--b, :1]"),
        ("return {('abc'):find('', 9)}", "[:4, :3]"),
        ("return {(('x'):rep(1e5) .. 'a.'):find('a.', -5, true)}", "[:100001, :100002]"),
        ("local t = {3, 1, 2} table.sort(t) return t", "[:1, :2, :3]"),
        ("return table.foreachi({4, 5}, math.max) + table.foreach({7}, math.max)", ":11"),
        ("return loadstring('return KEYS[...]')(1)", "key"),
        ("return {pcall(loadstring('error(1)'))}", "[Null, [string \"error(1)\"]:1: 1]"),
        ("return load(('return 7'):gmatch('.'))()", ":7"),
        ("local f = coroutine.wrap(coroutine.yield) return {f(1), f(2)}", "[:1, :2]"),
    ]);
}

/// The replies are those of Redis 8.8.
#[test]
fn a_vararg_function_has_arg_unless_it_uses_the_dots() {
    check(&[
        ("local function f(...) return arg.n end return f(1)", ":1"),
        (
            "local function f(a, ...) return {arg.n, #arg, arg[3]} end return f(0, 1, nil, 3)",
            "[:3, :3, :3]",
        ),
        ("local t = {} function t:f(...) (type)(1) return unpack(arg) end return t:f(7)", ":7"),
        ("local select, table return (function(arg, ...) return arg.n end)(1)", ":0"),
        ("return (function(...) return (function() return arg.n end)() end)(1, 2)", ":2"),
        ("return (function(...) local f = function(...) return ... end return arg.n end)(1)", ":1"),
        ("return (function(...) --[[ ... end ]] return '... end' .. arg[1] end)(1)", "... end1"),
        (
            "local arg = 1 return (function(...) if ... then for _ = 1, 2 do end end \
             repeat until true return type(arg) end)(1)",
            "nil",
        ),
        ("local arg = 1 return (function() return arg end)()", ":1"),
        ("local f = function(...)\nerror(arg.n) end f()", "-ERR user_script:2: 0 *"),
        ("return arg", "-ERR user_script:1: Script attempted to access nonexistent global *"),
        ("return loadstring('return function(...) return arg.n end')()(1, 2)", ":2"),
    ]);
}

/// The replies are those of Redis 8.8 on x86-64.
#[test]
fn positions_in_strings_have_64_bits() {
    check(&[
        ("return ('abc'):sub(2, 2^31)", "bc"),
        ("return {('abc'):sub(2^32 + 2), ('abc'):sub(-2^53, '2147483648')}", "[, abc]"),
        ("return {('abc'):sub(2, math.huge), ('abc'):sub(0/0)}", "[, abc]"),
        ("return {{('abc'):byte(2, 2^53)}, {('abc'):byte(2^31, 3)}}", "[[:98, :99], []]"),
        (
            "return {{('abc'):find('', '2147483648')}, {('abc'):find('b', 2^63)}}",
            "[[:4, :3], [:2, :2]]",
        ),
        ("return {('abc'):match('.*', 2^31), ('abc'):match('.*', 9)}", "[, ]"),
        ("return {('abc'):byte(), ('abc'):sub(-2), ('abc'):match('.', -1)}", "[:97, bc, c]"),
        ("\nreturn ('abc'):sub({})", "-ERR user_script:2: invalid argument #2 to 'sub' *"),
    ]);
}

#[test]
fn chance_depends_on_the_seed_alone() {
    let mut bench = Bench::new();
    let script = "return math.random(1e9)";
    let first = bench.show(script);
    // The numbers are those of a Redis.
    assert_eq!(bench.show("math.randomseed('10') return math.random(1000)"), ":879");
    assert_eq!(bench.show(script), first);
    bench.seed += 1;
    assert_ne!(bench.show(script), first);
}
