//! The decoder reads what the servers save, and the servers load what the encoder writes.

use std::collections::BTreeSet;
use std::fs;

use nodesync::rdb::{Content, Decoder, Encoder, Format, Item, Key, LeftOut, Reason};
use nodesync::types::dump::pack;
use nodesync::types::{Record, UnixTime, Version};
use nodesync::values::bloom::{Bloom, BloomLayout, BloomOptions};
use nodesync::values::sketch::{Layout, Loadable};
use nodesync::values::{Collection, Entry, Kind, Object};

use super::{
    DISPUTED_LEN, Features, LATER, LIBRARY, STRICT, assert_same, contents, fill, keys, payload_in,
    run,
};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::{Program, Redis};

/// Together they bring each encoding and each opcode that a server can write.
const SETTINGS: [&str; 2] = [
    "--maxmemory-policy allkeys-lru",
    "--maxmemory-policy allkeys-lfu --rdbcompression no --rdbchecksum no --cluster-enabled yes \
     --list-max-listpack-size 3 --list-compress-depth 1 --stream-node-max-entries 7 \
     --hash-max-listpack-entries 1000 --zset-max-listpack-entries 0 --set-max-intset-entries 0",
];

fn saved(redis: &Redis) -> Vec<Item> {
    redis.call("SAVE");
    let file = fs::read(redis.dir.path().join("dump.rdb")).unwrap();
    Decoder::new(&file[..]).unwrap().collect::<Result<_, _>>().unwrap()
}

fn records(items: &[Item]) -> Vec<Record> {
    let record = |item: &Item| {
        let Item::Key(Key { database, name, expiry, value, .. }) = item.clone() else {
            return None;
        };
        let (version, name) = (Version::default(), database.qualify(&name));
        Some(match value {
            Content::String(string) => Record::expiring(version, &name, Some(&string), expiry),
            Content::Collection(it) => Record::of_collection(version, &name, it, expiry),
            Content::Suggestions(it) => {
                Record::of_object(version, &name, Object::Suggestions(it), expiry)
            }
            Content::Json(it) => Record::of_object(version, &name, Object::Json(it), expiry),
            Content::Own(it) => Record::of_object(version, &name, it, expiry),
        })
    };
    items.iter().filter_map(record).collect()
}

/// Gives records of database 0 to a node, in NodeSync's own payloads.
fn restore(client: &mut Resp, records: &[Record]) {
    run(client, &["FLUSHALL"]);
    for record in records {
        let payload = pack(&record.share_object().or_else(|| record.share_value()).unwrap());
        let at = record.deadline().map_or(0, |at| at.0).to_string();
        let words: [&[u8]; 5] = [b"RESTORE", record.key(), at.as_bytes(), &payload, b"ABSTTL"];
        assert_eq!(client.call(&words).unwrap(), *"OK");
    }
}

/// A server that has loaded these records and a library, and what the file lacks.
fn loaded(program: &Program, records: &[Record], format: Format) -> (Redis, Vec<LeftOut>) {
    let mut encoder = Encoder::new(Vec::new(), format, UnixTime(1_000)).unwrap();
    let left_out = records.iter().filter_map(|record| encoder.record(record).unwrap()).collect();
    encoder.library(LIBRARY.as_bytes()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("dump.rdb"), encoder.finish().unwrap()).unwrap();
    let redis = program.start_in(dir, &STRICT);
    assert_eq!(redis.call("FCALL one 0"), Reply::Integer(1));
    (redis, left_out)
}

/// A server with these settings that holds keys of all types.
fn filled(program: &Program, settings: &str) -> Redis {
    let redis = program.start(&STRICT.into_iter().chain(settings.split(' ')).collect::<Vec<_>>());
    if settings.contains("cluster-enabled") {
        redis.call("CLUSTER ADDSLOTSRANGE 0 16383");
        redis.wait_for("CLUSTER INFO", "cluster_state:ok");
        // Long elements of lists get nodes of their own.
        redis.call("DEBUG QUICKLIST-PACKED-THRESHOLD 4000");
    }
    fill(&mut redis.resp(), Features::of(program));
    assert_eq!(redis.resp().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"library");
    redis
}

#[test]
fn each_encoding_that_a_server_saves_is_read() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut node = cluster.nodes[0].resp();
    for program in Program::all() {
        let (features, mut types) = (Features::of(&program), BTreeSet::new());
        for settings in SETTINGS {
            let redis = filled(&program, settings);
            let (items, mut client) = (saved(&redis), redis.resp());
            assert!(items.contains(&Item::Library(LIBRARY.into())));
            assert!(!items.iter().any(|item| matches!(item, Item::LeftOut(_))));
            restore(&mut node, &records(&items));
            let what = format!("{} {settings}", program.path);
            assert_same(&contents(&mut node, features), &contents(&mut client, features), &what);
            for key in keys(&mut client) {
                types.insert(payload_in(ask(&mut client, &format!("DUMP {key}")))[0]);
            }
        }
        let mut expected = BTreeSet::from([0, 2, 4, 5, 11, 16, 17, 18]);
        expected.extend(match features {
            Features { stream_state: true, .. } => &[20, 24, 25, 27][..],
            Features { field_expiries: true, .. } if program.is_valkey => &[20, 21, 22],
            Features { field_expiries: true, .. } => &[20, 24, 25],
            Features { active_times: true, .. } => &[20, 21],
            _ => &[19],
        });
        assert!(types.is_superset(&expected), "{}: {types:?}", program.path);
    }
}

#[test]
fn each_server_loads_the_files_of_its_formats_and_what_they_lack_is_named() {
    let _shared = shared();
    for program in Program::all() {
        let (redis, all) = (filled(&program, SETTINGS[0]), Features::of(&program));
        run(&mut redis.resp(), &["SELECT 9", "SET other 9"]);
        let records = records(&saved(&redis));
        let common = Features { stream_state: false, ..all };
        let own = if program.is_valkey { Format::Valkey9 } else { Format::Redis74 };
        let formats = [
            Some((Format::Redis70, Features::default())),
            all.field_expiries.then_some((own, common)),
            all.stream_state.then_some((Format::Redis88, all)),
        ];
        for (format, kept) in formats.into_iter().flatten() {
            let (copy, left_out) = loaded(&program, &records, format);
            let [mut found, mut expected] =
                [&copy, &redis].map(|it| contents(&mut it.resp(), kept));
            let mut lacking = Vec::new();
            if all.field_expiries && !kept.field_expiries {
                lacking.extend(["long-timed", "timed"].map(|key| (key, Reason::FieldExpiries)));
            }
            if all.stream_state && !kept.stream_state {
                lacking.push(("newest", Reason::StreamState));
                // The released entry has a consumer now, and is still pending.
                assert_eq!(copy.call("XPENDING newest workers").items()[0], Reply::Integer(2));
                assert!(found.remove("newest").and(expected.remove("newest")).is_some());
            }
            let what = format!("{} {format:?}", program.path);
            assert_same(&found, &expected, &what);
            assert_eq!(left_out.len(), lacking.len(), "{what}: {left_out:?}");
            for (key, reason) in lacking {
                assert!(
                    left_out.contains(&LeftOut { key: Some((0, key.into())), reason }),
                    "{what}"
                );
            }
            let mut client = copy.resp();
            run(&mut client, &["SELECT 9"]);
            assert_eq!(ask(&mut client, "GET other"), *"9");
        }
    }
}

#[test]
fn what_has_expired_is_not_written_and_a_filter_is_named() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (version, past) = (Version::default(), Some(UnixTime(999)));
    let hash = |key: &[u8], expiries: &[Option<u64>]| {
        let mut hash = Collection::new(Kind::Hash);
        for (field, expiry) in [b"a", b"b"].into_iter().zip(expiries) {
            hash.put(Entry::two(field, b"v"));
            hash.set_deadline(field, *expiry);
        }
        Record::of_collection(version, key, hash, Some(UnixTime(LATER)))
    };
    let filter = Object::Bloom(Bloom::new(BloomLayout::new(BloomOptions::DEFAULT).unwrap()));
    let records = [
        Record::new(version, b"deleted", None),
        Record::expiring(version, b"expired", Some(b"v"), past),
        hash(b"ended", &[Some(999)]),
        hash(b"rest", &[Some(999), None]),
        Record::of_object(version, b"filter", filter, None),
    ];
    let (redis, left_out) = loaded(&program, &records, Format::Redis70);
    assert_eq!(keys(&mut redis.resp()), ["rest"]);
    assert_eq!(format!("{:?}", redis.call("HGETALL rest")), r#"["b", "v"]"#);
    let left_out: Vec<String> = left_out.iter().map(LeftOut::to_string).collect();
    assert_eq!(left_out, ["filter: RDB has no form for NodeSync's MBbloom--"]);
}

#[test]
fn a_string_of_the_disputed_length_gets_the_form_of_the_chosen_server() {
    let _shared = shared();
    for program in Program::all() {
        let format = match (program.is_valkey, program.is_at_least(8, 8)) {
            (false, false) if !program.is_at_least(8, 0) => Format::Redis70,
            (false, true) => Format::Redis88,
            (true, true) => Format::Valkey9,
            _ => continue,
        };
        let redis = program.start(&[]);
        redis.call(&format!("XADD s 1-1 f {} g after", "x".repeat(DISPUTED_LEN)));
        let (copy, left_out) = loaded(&program, &records(&saved(&redis)), format);
        assert_eq!(copy.call("XREVRANGE s + -"), redis.call("XREVRANGE s + -"), "{format:?}");
        let reasons: Vec<Reason> = left_out.into_iter().map(|it| it.reason).collect();
        let expected = (format == Format::Redis70).then_some(Reason::DisputedLength);
        assert_eq!(reasons, expected.as_slice());
    }
}

#[test]
fn arrays_and_values_of_modules_are_skipped_and_named() {
    let _shared = shared();
    for program in Program::all().iter().filter(|program| Features::of(program).stream_state) {
        let redis = program.start(&[]);
        let array = format!("ARSET array 5 short 1 2.5 {}", "long".repeat(20));
        let lines =
            [&array, "ARINSERT array next", "VADD vectors VALUES 2 1 0.5 one", "SET kept v"];
        run(&mut redis.resp(), &lines);
        let items = saved(&redis);
        let reason = |item: &Item| match item {
            Item::LeftOut(left_out) => Some(left_out.to_string()),
            _ => None,
        };
        let expected =
            ["array: NodeSync has no arrays", "vectors: its type vectorset belongs to a module"];
        let reasons: BTreeSet<String> = items.iter().filter_map(reason).collect();
        assert_eq!(reasons, expected.map(String::from).into());
        assert_eq!(records(&items).iter().map(Record::key).collect::<Vec<_>>(), [b"kept"]);
    }
}
