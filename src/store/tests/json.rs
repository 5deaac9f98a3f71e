//! Documents in the store: memory limits, versions that others hold, and the commands of CHANGES.

use nodesync_base::types::{Level, MemoryLimit, Outcome};
use nodesync_commands::error;

use crate::Writer;
use crate::testing::replay::values;
use crate::testing::requests::*;

/// An array of `count` objects.
fn rows(count: usize) -> String {
    let row = |id| format!(r#"{{"id":{id},"on":true,"s":"x","tags":[1,2,3]}}"#);
    format!("[{}]", (0..count).map(row).collect::<Vec<_>>().join(","))
}

#[test]
fn a_short_command_cannot_pass_the_memory_limit() {
    let limit = MemoryLimit::new(1 << 20, 2 << 20);
    let mut writer = Writer::new();
    let long = format!("\"{}\"", "x".repeat(3_000));
    run(&mut writer, &format!("JSON.SET d $ {}", rows(1_000)));
    let before = values(&writer);
    for requests in [
        format!("JSON.SET d $[*].s {long}"),
        format!("JSON.MSET d $[0].id 7 d $..s {long}"),
        format!("JSON.MERGE d $[*] {{\"new\":{long}}}"),
        format!("JSON.STRAPPEND d $..s {long}"),
        format!("JSON.ARRAPPEND d $[*].tags {long}"),
        format!("JSON.SET d $[:400].s {long}; JSON.SET d $[400:].s {long}"),
    ] {
        assert_eq!(apply(&mut writer, encoded(&requests), limit), Outcome::OUT_OF_MEMORY);
        assert_eq!(values(&writer), before, "{requests}");
    }
    // The estimate of this is far too high, and a dry run finds that.
    let few = encoded(&format!("JSON.SET d $[?@.id<9].s {long}"));
    assert_eq!(apply(&mut writer, few, limit), Outcome::Done);
    let full = MemoryLimit { soft: 1, ..limit };
    let mut when_full = |request| apply(&mut writer, encoded(request), full);
    assert_eq!(when_full("JSON.NUMINCRBY d [0].id 1"), Outcome::OUT_OF_MEMORY);
    assert_eq!(when_full("JSON.ARRTRIM d . 0 499"), Outcome::Integer(500));
    assert_eq!(when_full("JSON.CLEAR d $..tags"), Outcome::Integer(500));
    assert_eq!(when_full("JSON.DEL d $..s"), Outcome::Integer(500));
}

#[test]
fn each_match_counts_as_a_copy_in_a_transaction_from_its_level_on() {
    // More than the 16 MB of copies that a transaction may always hold.
    let row = format!(r#"{{"n":1,"on":true,"a":[1],"s":"{}"}}"#, "x".repeat(3_500));
    let mut writer = Writer::new();
    run(&mut writer, &format!("JSON.SET d $ [{}]", ["0"; 5_000].join(",")));
    run(&mut writer, &format!("JSON.SET d $[*] {row}"));
    let is_refused = |writer: &mut Writer, requests: &str| {
        let hard = writer.store().stats().memory() + (1 << 20);
        let transaction = encoded(&format!("{requests}; DEL other"));
        apply(writer, transaction, MemoryLimit::new(hard, hard)) == Outcome::OUT_OF_MEMORY
    };
    for (level, counts_matches) in [(Level::BOUNDS, false), (Level::BUDGETS, true)] {
        raise_level(&mut writer, level);
        for requests in [
            "JSON.NUMINCRBY d $[*].n 1",
            "JSON.MSET d $[:300].n 3 d $[300:600].n 4",
            "JSON.TOGGLE d $[:300].on; JSON.ARRAPPEND d $[300:600].a 2",
        ] {
            assert_eq!(is_refused(&mut writer, requests), counts_matches, "{level}: {requests}");
        }
        // Neither the values that a filter visits count, nor the matches of an earlier command.
        let few = "JSON.TOGGLE d $[?@.n==3].on; JSON.SET d $[0].on true";
        assert!(!is_refused(&mut writer, few), "{level}");
    }
}

#[test]
fn the_changes_of_a_path_count_at_their_packed_size_from_their_level_on() {
    let mut writer = Writer::new();
    let digits: Vec<_> = (0..80_000).map(|at| (at % 10).to_string()).collect();
    // It leaves the 16 MB of working memory that a write may always take.
    let limit = MemoryLimit::new(1 << 20, 2 << 20);
    for (level, is_packed) in [(Level::BUDGETS, false), (Level::NEWEST, true)] {
        raise_level(&mut writer, level);
        run(&mut writer, &format!("JSON.SET d $ [{}]", digits.join(",")));
        for request in ["JSON.NUMINCRBY d $[*] 1", "JSON.SET d $[*] 1", "JSON.DEL d $[*]"] {
            let is_refused = apply(&mut writer, encoded(request), limit) == Outcome::OUT_OF_MEMORY;
            assert_eq!(is_refused, !is_packed, "{level}: {request}");
        }
    }
}

#[test]
fn a_snapshot_keeps_its_documents_and_changes_repeat_them() {
    let members: Vec<_> = (0..865).map(|name| format!("\"{name:x}\":0")).collect();
    assert_snapshots_and_changes_agree(&[
        &format!("JSON.SET d $ {{\"rows\":{},\"f\":0.1}}", rows(200)),
        "PEXPIREAT d 1800000000000; JSON.ARRINSERT d $.rows -1 1e300 {\"a\":null}",
        // Each of these is nearly too long for a flat value, and the next command lengthens it.
        &format!("JSON.SET o $ [{{{0}}},{{{0}}}]", members.join(",")),
        "JSON.MERGE o $[*] {\"0\":1e9,\"longer\":\"than-a-flat-value-may-be\",\"x\":[1e9,1e9]}",
        "JSON.NUMINCRBY o $[*].* 0.5",
        "COPY d e; JSON.NUMMULTBY e $..id 3; JSON.NUMINCRBY d f 0.2; JSON.TOGGLE d $..on",
        "JSON.STRAPPEND d $..s \"\\u0000é\"; JSON.ARRPOP d $..tags 0; JSON.ARRTRIM d rows 1 -2",
        "JSON.SET d $.new 1 NX; JSON.SET d $.new 2 NX; JSON.SET d $.other 3 XX",
        "JSON.MSET m $ {} m $.a [] d $.f 7 d $.no.parent 1 m $.a [1]",
        "JSON.MERGE n $ {\"a\":null}; JSON.CLEAR e $..tags; JSON.DEL e $.rows[?@.id>9]",
        "JSON.SET d $ 5; JSON.DEL d $[?@==5]; JSON.FORGET e",
    ]);
}

#[test]
fn a_refused_write_changes_nothing() {
    let mut writer = Writer::new();
    run(&mut writer, "JSON.SET d $ {\"n\":[1,1e308],\"a\":[[1,2],[]],\"z\":0}; SET s text");
    assert_no_effect(
        &mut writer,
        &[
            "JSON.NUMMULTBY d $.n[*] 10",
            "JSON.ARRINSERT d $.a[*] 1 7",
            "JSON.MSET d $.z 1 s $ 1",
            "JSON.MSET d $.z 1 missing $.a 1",
            "JSON.MSET d $.z 1 d $.n[2] 1",
            "JSON.SET d $ 1 NX",
            "JSON.SET d $.z.a 1",
            "JSON.SET s $ 1",
            "JSON.MERGE d $ {\"absent\":null}",
            "JSON.ARRPOP d $.a[1]",
            "JSON.CLEAR d $.z",
            "JSON.DEL d $..absent",
            "JSON.DEL missing",
        ],
    );
}

#[test]
fn building_one_value_for_many_matches_is_work() {
    let mut writer = Writer::new();
    let zeros = format!("[{}]", ["0"; 9_000].join(","));
    run(&mut writer, &format!("JSON.SET d $ {zeros}"));
    // The result would have 45 MB, which a document may have.
    let refused = run(&mut writer, &format!("JSON.SET d $[:5000] {zeros}"));
    assert_eq!(refused, error("ERR the path takes too much work in this document"));
}

#[test]
fn a_transaction_of_many_long_searches_is_too_much_work() {
    let mut writer = Writer::new();
    run(&mut writer, &format!("JSON.SET d $ {}", rows(1_000)));
    let is_allowed = |request, count| may_be_proposed(&writer, &encoded(request).repeat(count));
    assert!(is_allowed("JSON.DEL d $..*..*..*..a", 1));
    assert!(!is_allowed("JSON.DEL d $..*..*..*..a", 10));
    assert!(!is_allowed("JSON.TOGGLE d $..[?$..b]", 10));
    assert!(is_allowed("JSON.NUMINCRBY d $[?@.id==7].id 1", 1_000));
}
