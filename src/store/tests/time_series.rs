//! Time series in the store: versions that others hold, and the commands of CHANGES.

use nodesync_base::types::{MemoryLimit, Outcome};

use crate::Writer;
use crate::testing::requests::*;

#[test]
fn snapshots_and_changes_agree_with_the_series() {
    let samples = |first: u64| {
        let sample = |at: u64| format!("a {} {} b {at} 1", first + 3 * at, 1.0 / (at + 1) as f64);
        Vec::from_iter((0..200).map(sample)).join(" ")
    };
    assert_snapshots_and_changes_agree(&[
        "TS.CREATE a CHUNK_SIZE 512 DUPLICATE_POLICY SUM LABELS room hall retention long",
        "TS.ADD b * -0 ENCODING UNCOMPRESSED RETENTION 100; PEXPIREAT a 1800000000000",
        &format!("TS.MADD {}", samples(10)),
        &format!("TS.MADD {}", samples(11)),
        "TS.MADD a 10 1e308 a 10 1e308 a 12 nan a 12 1 none 1 1 a x 1",
        "TS.INCRBY a 0.1 TIMESTAMP 900; TS.DECRBY a 7 TIMESTAMP 900; TS.INCRBY c 1 LABELS x y",
        "TS.DEL a 100 300; TS.DEL a 500 +",
        "TS.ALTER a RETENTION 150 LABELS; TS.ALTER a RETENTION 0",
        "TS.ADD d 1 1 DUPLICATE_POLICY LAST IGNORE 5 5; TS.ADD d 2 2; TS.ADD d 9 2",
        "TS.ADD d 9 1 ON_DUPLICATE SUM; TS.ADD d 10 3 ON_DUPLICATE MIN",
        "TS.ADD e 1 1 IGNORE 5 5; TS.ADD e 2 2; TS.ADD e 3 2 ON_DUPLICATE LAST",
        "TS.DEL b - +",
    ]);
}

#[test]
fn snapshots_and_changes_agree_with_rules_and_their_destinations() {
    assert_snapshots_and_changes_agree(&[
        "TS.CREATE a; TS.CREATE b; TS.CREATERULE a b AGGREGATION twa 10",
        "TS.MADD a 1 1 a 11 2 a 21 3 a 5 4; TS.DEL a 11 11",
        "RENAME a c; RENAME b d; COPY c e; COPY d f",
        "TS.ADD c 31 5; TS.DELETERULE c d",
    ]);
}

#[test]
fn a_refused_or_ignored_sample_changes_nothing() {
    let mut writer = Writer::new();
    run(&mut writer, "TS.ADD a 100 1 RETENTION 10; TS.ADD b 1 1 DUPLICATE_POLICY LAST IGNORE 5 5");
    assert_no_effect(
        &mut writer,
        &[
            "TS.CREATE a",
            "TS.ALTER none RETENTION 1",
            "TS.MADD a 100 2 a 89 1 b 2 2 none 1 1",
            "TS.ADD a 100 nan ON_DUPLICATE MAX",
            "TS.INCRBY a 1 TIMESTAMP 99",
            "TS.DEL a 0 99",
        ],
    );
}

#[test]
fn appends_in_place_leave_the_same_store_as_a_transaction() {
    let mut plain = Writer::new();
    let mut staged = Writer::new();
    for writer in [&mut plain, &mut staged] {
        run(writer, "TS.CREATE {a}1 UNCOMPRESSED; TS.CREATE {a}2 RETENTION 90; TS.CREATE b");
        run(writer, "PEXPIREAT b 1800000000000");
    }
    let mut snapshots = Vec::new();
    for round in 0..150 {
        let time = 2 * round + 1;
        let earlier = 2 * round;
        let repeated = round / 2;
        let madd = format!(
            "TS.MADD {{a}}1 {time} 1 {{a}}2 {time} 2 {{a}}2 x 1 b {repeated} 3 {{a}}1 {earlier} 4"
        );
        let expected = Outcome::All(vec![run(&mut plain, &madd), Outcome::Integer(1)]);
        assert_eq!(run(&mut staged, &format!("{madd}; EXISTS b")), expected);
        assert_eq!(plain.digest(), staged.digest());
        // In some rounds a snapshot shares the records.
        snapshots.clear();
        snapshots.extend((round % 20 == 0).then(|| plain.snapshot()));
    }
    assert_eq!(plain.store().stats(), staged.store().stats());
}

#[test]
fn a_full_store_takes_deletions_but_no_samples() {
    let mut writer = Writer::new();
    let full = MemoryLimit::new(1, 1);
    run(&mut writer, "TS.ADD a 1 1; TS.ADD b 1 1");
    for request in ["TS.ADD a 2 1", "TS.MADD a 2 1 b 2 1", "TS.INCRBY c 1", "TS.CREATE c"] {
        assert_eq!(apply(&mut writer, encoded(request), full), Outcome::OUT_OF_MEMORY, "{request}");
    }
    assert_eq!(apply(&mut writer, encoded("TS.DEL a - +"), full), Outcome::Integer(1));
}

#[test]
fn seconds_of_late_samples_are_refused_before_the_log() {
    let mut writer = Writer::new();
    let commands = encoded(&format!("TS.MADD{}", " a 5 1".repeat(20_000))).repeat(9);
    assert!(may_be_proposed(&writer, &commands));
    run(&mut writer, "TS.ADD a 6 1");
    assert!(!may_be_proposed(&writer, &commands));
}
