//! JSON documents come from Redis and go back to it. The tests' servers have no JSON module, so
//! these bytes are recorded from Redis 8.8 with RedisJSON 2.8.

use std::fs;

use crc::{CRC_64_REDIS, Crc};

use super::sample::{assert_ends, assert_equal, empty_cluster, say};
use crate::common::client::{Reply, Resp, ask, request};
use crate::common::shared;

/// A reader that sorted members, or that had only floats, would change this document.
const USER: &str = r#"{"b":1,"10":[18446744073709551615,-9007199254740993,1.0],"ä":"\n"}"#;

/// DUMP of [`USER`], without version and checksum.
const USER_VALUE: &[u8] = b"\x07\x81E\xe2R8\xdf\x91,\x03\x05@C{\"b\":1,\"10\":\
    [18446744073709551615,-9007199254740993,1.0],\"\xc3\xa4\":\"\\n\"}\x00";
const USER_END: &[u8] = b"\x0e\x00\x1d\xd0:\xe8\x9c\xef\xeeR";

/// The place of the module's encoding in [`USER_VALUE`].
const ENCODING_AT: usize = 9;

/// `zeros` is compressed, `five` is stored as an integer, `user` expires, and `sketch` is a
/// count-min sketch.
const FILE: &[u8] =
    b"REDIS0014\xfa\x09redis-ver\x058.8.0\xfa\x0aredis-bits\xc0@\xfa\x05ctime\xc2D\xc22k\
    \xfa\x08used-mem\xc2p\x8d\x19\x00\xfa\x0erepl-stream-db\xc0\x00\
    \xfa\x07repl-id(426376bef3452e827ff7383d98c90f72b8e5a439\xfa\x0brepl-offset\xc1\x9c\x03\
    \xfa\x08aof-base\xc0\x00\xfe\x00\xfb\x04\x01\
    \x07\x05zeros\x81E\xe2R8\xdf\x91,\x03\x05\xc3\x0a@Q\x02[0,\xe0C\x01\x010]\x00\
    \x07\x06sketch\x81\x08\xc4\xa4\xf96\x0f\x10\x00\x02\x01\x02\x01\x02\x00\
    \x05\x04\x00\x00\x00\x00\x00\
    \x07\x04five\x81E\xe2R8\xdf\x91,\x03\x05\xc0\x05\x00\
    \xfc\x00\xd8\xc3,\xbb\x03\x00\x00\x07\x04user\x81E\xe2R8\xdf\x91,\x03\x05@C{\"b\":1,\"10\":\
    [18446744073709551615,-9007199254740993,1.0],\"\xc3\xa4\":\"\\n\"}\x00\
    \xffS\x81\xcb\x19\xa9\xc5\"\xf3";

/// The payload of RDB 10 with this value.
fn payload(value: &[u8]) -> Vec<u8> {
    let checked = [value, b"\x0a\x00"].concat();
    let checksum = Crc::<u64>::new(&CRC_64_REDIS).checksum(&checked);
    [checked, checksum.to_le_bytes().into()].concat()
}

/// The payload of a document in this encoding. `rest` follows its text.
fn payload_in(encoding: u8, text: impl AsRef<[u8]>, rest: &[u8]) -> Vec<u8> {
    let len = (text.as_ref().len() as u32).to_be_bytes();
    let head = [&USER_VALUE[..ENCODING_AT], &[encoding, 5, 0x80], &len].concat();
    payload(&[&head, text.as_ref(), rest].concat())
}

fn restore(node: &mut Resp, key: &str, payload: &[u8]) -> Reply {
    node.call(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]).unwrap()
}

fn set(node: &mut Resp, key: &str, text: &str) {
    assert!(node.call(&["JSON.SET", key, "$", text]).unwrap().is_ok());
}

fn text_of(node: &mut Resp, key: &str) -> String {
    node.call(&["JSON.GET", key]).unwrap().text()
}

#[test]
fn payloads_of_documents_are_those_of_redis() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--max-value-size", "1000"]);
    let node = &mut cluster.nodes[0].resp();
    assert!(restore(node, "user", &[USER_VALUE, USER_END].concat()).is_ok());
    assert_eq!(text_of(node, "user"), USER);
    assert_eq!(ask(node, "DUMP user"), Reply::Bulk(payload(USER_VALUE)));
    assert!(restore(node, "old", &payload_in(2, "[1]", b"\x02\x01\x05\x01i\x05\x01f\x00")).is_ok());
    assert_eq!(text_of(node, "old"), "[1]");

    let deep = "[".repeat(200) + &"]".repeat(200);
    for (payload, error) in [
        (payload_in(5, "[1]", b"\x00"), "a JSON document in the binary encoding 5"),
        (payload_in(3, "[1", b"\x00"), "its JSON text is refused"),
        (payload_in(3, &deep, b"\x00"), "its JSON text is refused"),
        (payload_in(3, "[1]", b""), "Bad data format"),
        (payload_in(3, "[1]", b"\x00\x00"), "Bad data format"),
        (payload(&[&USER_VALUE[..=ENCODING_AT], b"\x02\x01\x00"].concat()), "Bad data format"),
    ] {
        let reply = restore(node, "user", &payload);
        assert!(reply.error().is_some_and(|it| it.contains(error)), "{error}: {reply:?}");
    }
    assert_eq!(text_of(node, "user"), USER);

    // A document may grow beyond `--max-value-size`, and so may its payload. This one has a blank,
    // then another 264 in each run, and a digit.
    let runs = b"\xe0\xff\x00".repeat(4);
    let compressed = [&b"\x05\xc3\x10\x44\x22\x00 "[..], &runs, b"\x007\x00"].concat();
    let long = payload(&[&USER_VALUE[..=ENCODING_AT], &compressed].concat());
    assert!(restore(node, "long", &long).is_ok());
    assert_eq!(text_of(node, "long"), "7");
}

#[test]
fn the_files_of_redis_bring_documents_and_name_sketches() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let file = cluster.scratch.path().join("from-redis");
    let import = format!("import --node {port} {}", file.display());
    fs::write(&file, FILE).unwrap();
    let skipped = "not imported: sketch: its type CMSk-TYPE belongs to a module";
    assert_ends(&import, 1, &[skipped, "imported 3 of 3 keys"]);
    assert_eq!([text_of(node, "user"), text_of(node, "five")], [USER, "5"]);
    assert_eq!(text_of(node, "zeros"), format!("[0{}]", ",0".repeat(39)));
    assert_eq!(ask(node, "PEXPIRETIME user"), Reply::Integer(4_102_444_800_000));

    let dumped = [USER_VALUE, USER_END].concat();
    let lines =
        ["JSON.MSET a $ [1] b $ 2", "JSON.ARRAPPEND a $ 2", "JSON.DEL b", "JSON.DEL c $.10"];
    let commands = lines.map(|line| request(&line.split(' ').collect::<Vec<_>>())).concat();
    let restore = request(&[&b"RESTORE"[..], b"c", b"0", &dumped]);
    fs::write(&file, [request(&["SELECT", "0"]), restore, commands].concat()).unwrap();
    assert_ends(&import, 0, &["imported 2 of 2 keys"]);
    assert_eq!([text_of(node, "a"), text_of(node, "c")], ["[1,2]", r#"{"b":1,"ä":"\n"}"#]);
}

#[test]
fn documents_survive_each_form_of_an_export_and_a_copy() {
    let _shared = shared();
    let (from, to) = (empty_cluster(1, &[]), empty_cluster(1, &[]));
    let (source, target) = (from.nodes[0].port, to.nodes[0].port);
    let (node, other) = (&mut from.nodes[0].resp(), &mut to.nodes[0].resp());
    let long = format!("[\"€\"{}]", format!(",\"{}\"", "€".repeat(500)).repeat(1_000));
    set(node, "user", USER);
    set(node, "long", &long);
    say(node, "PEXPIREAT long 4102444800000");
    let mut assert_arrives = |import: &str| {
        assert_ends(&format!("import --node {target} {import}"), 0, &["imported 2 of 2 keys"]);
        assert_eq!(text_of(other, "user"), USER, "{import}");
        assert!(text_of(other, "long") == long, "{import}");
        assert_equal(source, target);
        say(other, "FLUSHALL");
    };
    assert_arrives(&format!("--from-redis 127.0.0.1:{source}"));
    let file = from.scratch.path().join("export");
    let export = format!("export --node {source} {}", file.display());
    for form in ["resp", "rdb --rdb-for redis-8.8", "rdb --rdb-json yes", "json"] {
        assert_ends(&format!("{export} --form {form}"), 0, &["exported 2 keys"]);
        assert_arrives(&file.display().to_string());
    }
    let lines = fs::read_to_string(&file).unwrap();
    assert!(lines.contains(&serde_json::json!(USER).to_string()) && !lines.contains("base64"));
    assert!(lines.lines().count() > 5, "the long document takes several lines");

    // A document may be longer than the longest argument.
    let strict = empty_cluster(1, &["--max-value-size", "1mb"]);
    let import = format!("import --node {} {}", strict.nodes[0].port, file.display());
    assert_ends(&import, 0, &["imported 2 of 2 keys"]);
    assert!(text_of(&mut strict.nodes[0].resp(), "long") == long);

    // A server without the module would refuse the whole file.
    for flags in ["", " --rdb-for valkey-9", " --rdb-for redis-8.8 --rdb-json no"] {
        let said = ["not exported: user: a JSON document", "exported 0 keys", "see --rdb-json"];
        assert_ends(&format!("{export} --form rdb{flags}"), 1, &said);
    }
    fs::write(&file, r#"{"key":"k","type":"ReJSON-RL","value":{"b":1,"a":2}}"#).unwrap();
    let import = format!("import --node {target} {}", file.display());
    assert_ends(&import, 65, &["is its text, as one string"]);
}

#[test]
fn compare_judges_documents_by_their_content() {
    let _shared = shared();
    let clusters = [(); 2].map(|()| empty_cluster(1, &[]));
    let [first, second] = clusters.each_ref().map(|cluster| &cluster.nodes[0]);
    set(&mut first.resp(), "d", r#"{"a":[1,2],"b":9007199254740993}"#);
    for (text, code, said) in [
        (r#"{"b":9007199254740993,"a":[1,2]}"#, 0, "equal: "),
        (r#"{"a":[2,1],"b":9007199254740993}"#, 1, "d: the documents differ"),
        (r#"{"a":[1,2],"b":9007199254740992}"#, 1, "d: the documents differ"),
        (r#"{"a":[1,2.0],"b":9007199254740993}"#, 1, "d: the documents differ"),
    ] {
        set(&mut second.resp(), "d", text);
        assert_ends(
            &format!("compare --node {} --with {}", first.port, second.port),
            code,
            &[said],
        );
    }
}

#[test]
fn documents_in_cbor_are_restored_and_imported_within_the_limits() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--max-value-size", "1000"]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    // Not recorded, but built by RFC 8949 and RFC 8746.
    let binary = payload_in(4, b"\xa2\x61v\xd8\x55\x44\xcd\xcc\xcc\x3d\x61n\x21", b"\0");
    assert!(restore(node, "restored", &binary).is_ok());
    let file = cluster.scratch.path().join("dump.rdb");
    let value = &binary[1..binary.len() - 10];
    fs::write(&file, [b"REDIS0014\x07\x08imported", value, b"\xff", &[0; 8]].concat()).unwrap();
    assert_ends(&format!("import --node {port} {}", file.display()), 0, &["1 of 1 key"]);
    for key in ["restored", "imported"] {
        assert_eq!(text_of(node, key), r#"{"v":[0.1],"n":-2}"#);
    }
    // These floats take more than `--max-value-size` in a document.
    let floats = [&b"\xd8\x54\x59\x03\0"[..], &[0; 768]].concat();
    assert!(restore(node, "long", &payload_in(4, floats, b"\0")).is_ok());
    assert_eq!(ask(node, "JSON.ARRLEN long").number(), Some(384));
    for (cbor, error) in
        [(vec![0x81; 900], "recursion limit exceeded"), (vec![0x9b; 9], "invalid or unknown CBOR")]
    {
        let reply = restore(node, "restored", &payload_in(4, cbor, b"\0"));
        assert!(reply.error().is_some_and(|it| it.contains(error)), "{error}: {reply:?}");
    }
}
