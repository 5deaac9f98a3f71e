//! `cjson`, `cmsgpack`, `struct` and `bit`.

use super::*;

/// Returns the string of a Lua expression in hex.
fn hex(expression: &str) -> String {
    match Bench::new().run(&format!("return {expression}")) {
        Ok(Resp::Bulk(bytes)) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
        other => panic!("{expression}: {other:?}"),
    }
}

/// Checks the errors that a function raises for its arguments.
#[track_caller]
fn check_errors(function: &str, cases: &[(&str, &str)]) {
    let mut bench = Bench::new();
    for (args, error) in cases {
        assert_eq!(bench.show(&format!("return select(2, pcall({function}, {args}))")), *error);
    }
}

#[test]
fn cjson_encodes() {
    check(&[
        ("return cjson.encode({1e15, 1/3, true, {}})", "[1e+15,0.33333333333333,true,{}]"),
        ("return cjson.encode({a = {[2] = cjson.null}})", r#"{"a":[null,null]}"#),
        ("return cjson.encode({[0.5] = '/\"\\n\\1é'})", r#"{"0.5":"\/\"\n\u0001é"}"#),
        ("cjson.encode_sparse_array(true) return cjson.encode({[99] = 1})", r#"{"99":1}"#),
        ("cjson.encode_invalid_numbers('null') return cjson.encode(1/0)", "null"),
        ("cjson.encode_number_precision(3) return cjson.encode(math.pi)", "3.14"),
    ]);
    let cases = [
        ("{[99] = 1}", "Cannot serialise table: excessively sparse array"),
        ("0/0", "Cannot serialise number: must not be NaN or Inf"),
        ("{[true] = 1}", "Cannot serialise boolean: table key must be a number or string"),
    ];
    check_errors("cjson.encode", &cases);
}

#[test]
fn cjson_decodes() {
    check(&[
        ("return cjson.decode(' [-2.5e1, 0x10, true, [], null] ')", "[:-25, :16, :1, [], Null]"),
        (r#"return cjson.decode([[{"a": "\u00e9\ud83d\ude00\t\/"}]]).a"#, "é😀\t/"),
        ("return cjson.decode('[null]')[1] == cjson.null", ":1"),
        ("return cjson.decode('-inf') == -1/0", ":1"),
        ("cjson.decode_invalid_numbers(false) return (pcall(cjson.decode, '01'))", "Null"),
        ("cjson.decode_max_depth(1) return (pcall(cjson.decode, '[[]]'))", "Null"),
    ]);
    let cases = [
        ("''", "Expected value but found T_END at character 1"),
        ("'[1,]'", "Expected value but found T_ARR_END at character 4"),
        ("'{1:2}'", "Expected object key string but found T_NUMBER at character 2"),
        ("'1 2'", "Expected the end but found T_NUMBER at character 3"),
        ("'\"a'", "Expected value but found unexpected end of string at character 3"),
        (r#"[["\ud800"]]"#, "Expected value but found invalid unicode escape code at character 2"),
    ];
    check_errors("cjson.decode", &cases);
}

#[test]
fn cmsgpack_takes_the_shortest_form() {
    assert_eq!(hex("cmsgpack.pack(127, 128, 256, 2^32)"), "7fcc80cd0100cf0000000100000000");
    assert_eq!(hex("cmsgpack.pack(-32, -33, -129, -32769)"), "e0d0dfd1ff7fd2ffff7fff");
    assert_eq!(hex("cmsgpack.pack(0.5, 0.1)"), "ca3f000000cb3fb999999999999a");
    assert_eq!(hex("cmsgpack.pack({}, {true}, {a = 1}, {[2] = type})"), "9091c381a161018102c0");
    assert_eq!(hex("cmsgpack.pack(('x'):rep(256)):sub(1, 4)"), "da010078");
}

#[test]
fn cmsgpack_unpacks() {
    check(&[
        (
            "return {cmsgpack.unpack(cmsgpack.pack(-1, -200, 2^40, {'a', {false}}))}",
            "[:-1, :-200, :1099511627776, [a, [Null]]]",
        ),
        ("return #cmsgpack.unpack(cmsgpack.pack({('x'):rep(99):byte(1, -1)}))", ":99"),
        ("return #cmsgpack.unpack(cmsgpack.pack({a = ('x'):rep(7e4)})).a", ":70000"),
        ("local t = {} t[1] = t return #cmsgpack.pack(t)", ":17"),
        (r"return {cmsgpack.unpack_one('\1\2', 1)}", "[:-1, :2]"),
        (r"return {cmsgpack.unpack_limit('\7\8\9', 2)}", "[:2, :7, :8]"),
    ]);
    let cases = [
        (r"'\221\255\255\255\255'", "Missing bytes in input."),
        (r"'\193'", "Bad data format in input."),
        (r"'\129\192\1'", "table index is nil"),
    ];
    check_errors("cmsgpack.unpack", &cases);
}

#[test]
fn struct_packs_and_unpacks() {
    assert_eq!(hex("struct.pack('>hI3<Hf', -2, 1, 1, 0.5)"), "fffe00000101000000003f");
    assert_eq!(hex("struct.pack('c1 s x !4 b i', 'ab', 'c', 1, 2)"), "616300000100000002000000");
    check(&[
        (
            "return {struct.unpack('>i3Bc0sd', struct.pack('>i3Bc0sd', -5, 2, 'ab', 'c', 7))}",
            "[:-5, ab, c, :7, :17]",
        ),
        ("return {struct.unpack('B', 'ab', 2)}", "[:98, :3]"),
        ("return {struct.size('!bd'), struct.size('bi2c5x')}", "[:16, :9]"),
    ]);
    let cases = [
        ("'i', 'ab'", "bad argument #2 to 'unpack' (data string too short)"),
        ("'bc0', '\\255'", "bad argument #2 to 'unpack' (data string too short)"),
        ("'b', 'a', 2^62", "bad argument #2 to 'unpack' (data string too short)"),
        ("'s', 'ab'", "unfinished string in data"),
        ("'i33', ''", "integral size 33 is larger than limit of 32"),
        ("'c9999999999', ''", "integral size overflow"),
    ];
    check_errors("struct.unpack", &cases);
}

#[test]
fn bit_works_on_signed_words() {
    check(&[
        ("return {bit.tobit(2^32 + 5), bit.tobit(2^31), bit.bnot(0)}", "[:5, :-2147483648, :-1]"),
        ("return {bit.band(-1, 255, '15'), bit.bor(1, 2), bit.bxor(3, 1)}", "[:15, :3, :2]"),
        ("return {bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-8, 2)}", "[:2, :15, :-2]"),
        ("return {bit.rol(-2, 1), bit.ror(2, 1), bit.bswap(2^24)}", "[:-3, :1, :1]"),
        ("return {bit.tohex(255, 3), bit.tohex(255, -2^31)}", "[0ff, 000000FF]"),
    ]);
}

/// The replies are those of Redis 8.8.
#[test]
fn cjson_has_copies_with_settings_of_their_own_and_marks_arrays() {
    let marked = "cjson.decode_array_with_array_mt(true) local t = cjson.decode('{\"a\":[]}')";
    check(&[
        (
            "local own = cjson.new() own.encode_number_precision(3) own.more = 1 \
             return {own.encode(1/3), cjson.encode(1/3), own.new().encode(own.null)}",
            "[0.333, 0.33333333333333, null]",
        ),
        (&format!("{marked} return cjson.new().encode(t)"), r#"{"a":[]}"#),
        (&format!("{marked} getmetatable(t.a).x = 1"), "-ERR user_script:1: Attempt to modify *"),
        ("return cjson.encode(cjson.decode('[]'))", "{}"),
        ("return cjson.encode(setmetatable({1, a = 2}, {__is_cjson_array = true}))", "[1]"),
        ("return cjson.encode(setmetatable({}, {__is_cjson_array = false}))", "{}"),
    ]);
    let greedy = "local all = {} while true do all[#all + 1] = cjson.new() end";
    assert_eq!(Bench::new().run(greedy), Err(Aborted::OutOfMemory));
}

#[test]
fn the_length_before_c0_may_be_a_string() {
    check(&[
        ("return {struct.unpack('c2c0', '03abc')}", "[abc, :6]"),
        ("return struct.unpack('c1c0', 'xabc')", "-ERR user_script:1: format 'c0' needs a *"),
    ]);
}
