//! Files and payloads of real servers of Redis and Valkey, in both directions. Whether two servers
//! hold the same is judged by their replies to ordinary commands.

mod files;
mod migrate;
mod payloads;

use std::collections::BTreeMap;

use nodesync::rng::Rng;

use crate::common::client::{Reply, Resp, ask};
use crate::compatibility::real_redis::Program;

/// 2100-01-01, in milliseconds since 1970.
const LATER: u64 = 4_102_444_800_000;

/// The servers disagree on how a listpack holds a string of this length.
const DISPUTED_LEN: usize = 16_378;

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

/// The server checks each listpack that it loads, and takes DEBUG.
const STRICT: [&str; 4] = ["--sanitize-dump-payload", "yes", "--enable-debug-command", "yes"];

/// What a server knows beyond Redis 7.0.
#[derive(Clone, Copy, Debug, Default)]
struct Features {
    active_times: bool,
    field_expiries: bool,
    /// IDMP and XNACK.
    stream_state: bool,
}

impl Features {
    const ALL: Features = Features { active_times: true, field_expiries: true, stream_state: true };

    fn of(program: &Program) -> Features {
        Features {
            active_times: program.is_at_least(7, 2),
            field_expiries: program.has_field_expiries(),
            stream_state: !program.is_valkey && program.is_at_least(8, 8),
        }
    }
}

/// Sends lines in a pipeline, and fails at an error.
#[track_caller]
fn run<L: AsRef<str>>(client: &mut Resp, lines: &[L]) {
    let requests: Vec<Vec<&str>> =
        lines.iter().map(|it| it.as_ref().split(' ').collect()).collect();
    for (words, reply) in requests.iter().zip(client.pipeline(&requests).unwrap()) {
        assert!(reply.error().is_none(), "{:?}: {reply:?}", &words[..words.len().min(3)]);
    }
}

/// This many words, with blanks between them.
fn each(count: usize, word: &dyn Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

/// Makes keys of all types, small and large, with elements at the bounds of all encodings.
fn fill(client: &mut Resp, features: Features) {
    let mut rng = Rng::new(1);
    let noise: String = (0..20_000).map(|_| char::from(b'!' + rng.below(90) as u8)).collect();
    let integers = "0 127 128 -1 4095 4096 -4096 -4097 32767 32768 8388607 -8388609 2147483647 \
                    2147483648 -9223372036854775808 007";
    let strings = [0, 63, 64, 125, 126, 4_095, 4_096, 16_377, 16_379, 20_000];
    let strings = strings.map(|len| &noise[..len]).join(" ");
    let mut lines = vec![
        "SET empty ".into(),
        "SET tiny -7".into(),
        "SET short 3000".into(),
        "SET integer 2000000000".into(),
        format!("SET noise {noise}"),
        format!("SET compressed {} PXAT {LATER}", "abc".repeat(5_000)),
        "PFADD distinct a b c".into(),
        format!("RPUSH list {integers} {strings} {}", &noise[..DISPUTED_LEN]),
        format!("RPUSH long-list {}", each(700, &|at| format!("element-{}", at % 50))),
        format!("PEXPIREAT long-list {LATER}"),
        "SADD set16 1 -2".into(),
        "SADD set32 1 -70000".into(),
        "SADD set64 1 -5000000000".into(),
        format!("SADD set {integers}"),
        format!("SADD long-set {}", each(600, &|at| format!("member-{at}"))),
        format!("HSET hash {integers} empty "),
        format!("HSET long-hash {}", each(600, &|at| format!("field-{at} {at}"))),
        "ZADD zset 1 a -2.5 b inf c -inf d 1e100 e 0.1 5 1 aa".into(),
        format!("ZADD long-zset {}", each(200, &|at| format!("{}.5 member-{at}", at % 7))),
        format!("XADD stream 1-5 {strings}"),
        format!("XADD stream 2-0 {integers}"),
    ];
    lines.extend(
        (3..250).map(|at| format!("XADD stream {}-{} n {at} kind k", at * at * at, at % 3)),
    );
    lines.extend(
        [
            "XGROUP CREATE stream workers 0",
            "XREADGROUP GROUP workers ann COUNT 3 STREAMS stream >",
            "XREADGROUP GROUP workers bob COUNT 2 STREAMS stream >",
            "XGROUP CREATECONSUMER stream workers idle",
            "XGROUP CREATE stream late $",
            "XDEL stream 27-0 1000-1",
            "XADD stream 18446744073709551615-7 n last kind k",
            "XGROUP CREATE empty-stream group 0 MKSTREAM",
        ]
        .map(String::from),
    );
    lines.extend(lines_for(features));
    run(client, &lines);
}

/// The commands that make the keys which only newer servers can hold.
fn lines_for(features: Features) -> Vec<String> {
    let mut lines = Vec::new();
    if features.field_expiries {
        lines.push("HSET timed a 1 b 2 c 3".into());
        lines.push(format!("HSET long-timed c 3 {}", each(600, &|at| format!("f{at} v"))));
        for (key, first, second) in [("timed", "a", "b"), ("long-timed", "f1", "f2")] {
            lines.push(format!("HPEXPIREAT {key} {LATER} FIELDS 1 {first}"));
            lines.push(format!("HPEXPIREAT {key} {} FIELDS 1 {second}", LATER + 77));
        }
    }
    if features.stream_state {
        lines.extend(
            [
                "XGROUP CREATE newest workers 0 MKSTREAM",
                "XCFGSET newest IDMP-DURATION 86400 IDMP-MAXSIZE 50",
                "XADD newest 1-1 n 0",
                "XADD newest IDMP p1 first * n 1",
                "XADD newest IDMP p1 first * n 1",
                "XADD newest IDMP p1 second * n 2",
                "XADD newest IDMP p2 first * n 3",
                "XREADGROUP GROUP workers ann COUNT 2 STREAMS newest >",
                "XNACK newest workers FAIL IDS 1 1-1",
            ]
            .map(String::from),
        );
    }
    lines
}

fn keys(client: &mut Resp) -> Vec<String> {
    let mut keys: Vec<String> = ask(client, "KEYS *").items().iter().map(Reply::text).collect();
    keys.sort_unstable();
    keys
}

/// Each key of the selected database with all that can be asked about it.
fn contents(client: &mut Resp, features: Features) -> BTreeMap<String, Vec<String>> {
    let keys = keys(client);
    let describe = |key: String| {
        let mut facts = described(client, &key, features);
        facts.push(format!("{:?}", ask(client, &format!("PEXPIRETIME {key}"))));
        (key, facts)
    };
    keys.into_iter().map(describe).collect()
}

fn described(client: &mut Resp, key: &str, features: Features) -> Vec<String> {
    let mut call = |line: String| {
        let mut words = Vec::new();
        flatten(&ask(client, &line), &mut words);
        words
    };
    let sorted = |mut lines: Vec<String>| {
        lines.sort_unstable();
        lines
    };
    match call(format!("TYPE {key}"))[0].as_str() {
        "string" => call(format!("GET {key}")),
        "list" => call(format!("LRANGE {key} 0 -1")),
        "set" => sorted(call(format!("SMEMBERS {key}"))),
        "zset" => {
            // Redis 7.0 prints more digits.
            let member = |it: &[String]| format!("{} {}", it[0], it[1].parse::<f64>().unwrap());
            call(format!("ZRANGE {key} 0 -1 WITHSCORES")).chunks(2).map(member).collect()
        }
        "hash" => {
            let pairs = call(format!("HGETALL {key}"));
            let mut facts = sorted(pairs.chunks(2).map(|pair| pair.join(" ")).collect());
            if features.field_expiries {
                facts.extend(call(format!("HPEXPIRETIME {key} FIELDS 5 a b c f1 f2")));
            }
            facts
        }
        "stream" => {
            let mut facts = Vec::new();
            stream_facts(
                &ask(client, &format!("XINFO STREAM {key} FULL COUNT 0")),
                features,
                &mut facts,
            );
            facts
        }
        other => panic!("{key} is a {other}"),
    }
}

fn flatten(reply: &Reply, words: &mut Vec<String>) {
    match reply {
        Reply::Array(items) => items.iter().for_each(|item| flatten(item, words)),
        Reply::Bulk(bytes) => words.push(bytes.escape_ascii().to_string()),
        Reply::Simple(text) => words.push(text.clone()),
        Reply::Error(text) => panic!("{text}"),
        other => words.push(format!("{other:?}")),
    }
}

/// The fields of XINFO STREAM FULL that all servers with these features have.
fn stream_facts(map: &Reply, features: Features, facts: &mut Vec<String>) {
    for pair in map.items().chunks(2) {
        let is_compared = match pair[0].text().as_str() {
            "groups" | "consumers" => {
                pair[1].items().iter().for_each(|it| stream_facts(it, features, facts));
                false
            }
            "radix-tree-keys" | "radix-tree-nodes" | "lag" => false,
            "active-time" => features.active_times,
            name if name.contains("idmp") || name.contains("ids-") || name.contains("nack") => {
                features.stream_state
            }
            _ => true,
        };
        if is_compared {
            pair.iter().for_each(|reply| flatten(reply, facts));
        }
    }
}

/// Fails at the first fact that differs.
#[track_caller]
fn assert_same(
    found: &BTreeMap<String, Vec<String>>,
    expected: &BTreeMap<String, Vec<String>>,
    what: &str,
) {
    assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>(), "{what}");
    for ((key, found), expected) in found.iter().zip(expected.values()) {
        let at = found.iter().zip(expected).take_while(|(a, b)| a == b).count();
        let near = |facts: &[String]| -> Vec<String> {
            facts.iter().skip(at.saturating_sub(2)).take(4).map(|it| format!("{it:.50}")).collect()
        };
        assert!(found == expected, "{what}: {key}: {:?} for {:?}", near(found), near(expected));
    }
}

/// The payload in a reply to DUMP or FUNCTION DUMP.
#[track_caller]
fn payload_in(reply: Reply) -> Vec<u8> {
    let Reply::Bulk(payload) = reply else { panic!("no payload: {reply:?}") };
    payload
}

#[track_caller]
fn assert_error(reply: &Reply, text: &str) {
    assert!(reply.error().is_some_and(|error| error.contains(text)), "{reply:?} lacks {text}");
}
