//! Data of all types for the tests of `import`, `export` and `compare`, and checks on their ends.

use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::run;

/// An expiry in the year 2096.
pub const LATER: u64 = 4_000_000_000_000;

pub const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

/// The elements of a long value. With `--max-value-size 64kb` it goes in several parts.
const LONG_COUNT: usize = 300;

/// The number of keys that [`fill`] makes.
pub const KEYS: usize = 17;

/// Sends lines that are separated by commas, and fails at an error.
#[track_caller]
pub fn say(server: &mut Resp, lines: &str) {
    for line in lines.split(", ") {
        let reply = ask(server, line);
        assert!(reply.error().is_none(), "{line}: {reply:?}");
    }
}

/// Writes a short and a long value of each type, in two databases, and a library.
pub fn fill(server: &mut Resp) {
    say(
        server,
        &format!(
            "SET string text, SET expiring 7 PXAT {LATER}, PFADD counter a b c, RPUSH list a 2 c, \
             SADD set 1 2 3, HSET hash a 1 b 2, ZADD zset 0.1 a -inf b 1e100 c, \
             XADD stream 1-1 a 1, XADD stream 2-1 a 2, XADD stream 3-1 b 3, XDEL stream 2-1, \
             XGROUP CREATE stream group 0, XREADGROUP GROUP group ann COUNT 1 STREAMS stream >, \
             XGROUP CREATECONSUMER stream group bob, PEXPIREAT list {LATER}, \
             SELECT 3, SET string three, SADD set x, SELECT 0"
        ),
    );
    let mut commands = vec![vec!["SET".to_owned(), "long:string".into(), "ab".repeat(30_000)]];
    for number in 1..=LONG_COUNT {
        let element = format!("{number:01000}");
        for line in [
            format!("RPUSH long:list {element}"),
            format!("SADD long:set x{element}"),
            format!("HSET long:hash {number} {element}"),
            format!("ZADD long:zset {number}.1 {element}"),
            format!("XADD long:stream {number}-0 field {element}"),
        ] {
            commands.push(line.split(' ').map(str::to_owned).collect());
        }
    }
    assert!(server.pipeline(&commands).unwrap().iter().all(|reply| reply.error().is_none()));
    say(
        server,
        "XGROUP CREATE long:stream g 0, XREADGROUP GROUP g c COUNT 99 STREAMS long:stream >",
    );
    assert!(server.call(&[&b"SET"[..], b"\xff\r\n", b""]).unwrap().is_ok());
    assert_eq!(server.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"lib");
}

/// Gives a field of the short and of the long hash an expiry.
pub fn expire_fields(server: &mut Resp) {
    say(server, &format!("HPEXPIREAT hash {LATER} FIELDS 1 a"));
    say(server, &format!("HPEXPIREAT long:hash {LATER} FIELDS 2 7 299"));
}

/// A cluster without keys.
pub fn empty_cluster(size: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(size, flags);
    say(&mut cluster.nodes[0].resp(), "FLUSHALL");
    cluster
}

/// Fails unless a tool ends with this exit code, and writes all these texts. Returns all it wrote.
#[track_caller]
pub fn assert_ends(line: &str, code: i32, texts: &[&str]) -> String {
    let (ended, output, errors) = run(line);
    let said = output + &errors;
    let is_right = ended == Some(code) && texts.iter().all(|text| said.contains(text));
    assert!(is_right, "{line}: exit code {ended:?}, and:\n{said}");
    said
}

/// Fails unless the servers at these ports hold equal data.
#[track_caller]
pub fn assert_equal(first: u16, second: u16) {
    assert_ends(&format!("compare --node {first} --with {second}"), 0, &["equal: "]);
}
