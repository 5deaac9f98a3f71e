//! Sketches in the store: memory limits, versions that others hold, and the commands of CHANGES.

use nodesync_base::types::{Failure, MemoryLimit, Outcome};

use crate::Writer;
use crate::testing::replay::values;
use crate::testing::requests::*;

#[test]
fn a_short_command_cannot_pass_the_memory_limit() {
    let limit = MemoryLimit::new(1 << 20, 2 << 20);
    let mut writer = Writer::new();
    // The next sub-filter of `full` has 4 MB, and so has the one after the next item of `nearly`.
    run(&mut writer, "BF.INSERT full CAPACITY 2 ERROR 1e-6 EXPANSION 500000 ITEMS a b");
    run(&mut writer, "BF.INSERT nearly CAPACITY 2 ERROR 1e-6 EXPANSION 500000 ITEMS a");
    // That of `cf` has 4 MB too. The first one can hold four copies of an item.
    run(&mut writer, "CF.RESERVE cf 128 EXPANSION 32768; CF.INSERT cf ITEMS a a a");
    run(&mut writer, "CMS.INITBYDIM cms 45000 4");
    let before = values(&writer);
    for requests in [
        "BF.RESERVE new 0.01 10000000",
        "BF.INSERT new CAPACITY 10000000 ITEMS a",
        "BF.INSERT new CAPACITY 1 ERROR 1e-6 EXPANSION 1000000 ITEMS a b",
        "BF.ADD full c",
        "BF.MADD nearly b c",
        "BF.ADD nearly b; BF.ADD nearly c",
        "COPY full new; BF.ADD new c",
        "DEL nearly; BF.INSERT nearly CAPACITY 10000000 ITEMS a",
        "CF.RESERVE new 10000000",
        "CF.INSERT new CAPACITY 10000000 ITEMS a",
        "CF.INSERT cf ITEMS b a a",
        "CF.ADD cf a; CF.ADD cf a",
        "CMS.INITBYDIM new 1000000 5",
        "CMS.INITBYPROB new 0.000001 0.01",
        "COPY cms new; CMS.MERGE new 1 cms",
        "TOPK.RESERVE new 100000",
        "TOPK.RESERVE new 5 1000000 5 0.9",
    ] {
        assert_eq!(
            apply(&mut writer, encoded(requests), limit),
            Outcome::OUT_OF_MEMORY,
            "{requests}"
        );
        assert_eq!(values(&writer), before, "{requests}");
    }
    // The estimates of these are far too high, and a dry run finds that.
    for requests in [
        "BF.ADD new a; BF.ADD new b",
        "BF.INSERT nearly CAPACITY 10000000 ITEMS b",
        "CF.INSERT cf ITEMS a b",
    ] {
        assert!(matches!(apply(&mut writer, encoded(requests), limit), Outcome::All(_)));
    }
    run(&mut writer, "TDIGEST.CREATE td");
    let full = MemoryLimit { soft: 1, ..limit };
    for request in ["BF.ADD new c", "CF.ADD cf c", "CMS.INCRBY cms a 1", "TDIGEST.ADD td 1"] {
        assert_eq!(apply(&mut writer, encoded(request), full), Outcome::OUT_OF_MEMORY, "{request}");
    }
    for request in ["DEL new", "CF.DEL cf a"] {
        assert_eq!(apply(&mut writer, encoded(request), full), Outcome::Integer(1), "{request}");
    }
    assert_eq!(apply(&mut writer, encoded("TDIGEST.RESET td"), full), Outcome::Done);
}

#[test]
fn a_snapshot_keeps_its_sketches_and_changes_repeat_them() {
    let many: String = (0..1_100).map(|item| format!(" {item}")).collect();
    assert_snapshots_and_changes_agree(&[
        "BF.RESERVE f 0.0123 3 EXPANSION 3",
        "BF.MADD f a b a c d",
        "BF.ADD f e; BF.ADD f e; BF.ADD g a; COPY f h; BF.ADD h z",
        &format!("BF.MADD f {many}"),
        "BF.INSERT n NONSCALING CAPACITY 2 ITEMS a b c",
        "BF.LOADCHUNK g 17 12345678",
        "PEXPIREAT f 1800000000000; BF.ADD f later",
        // Longer than a section of a snapshot.
        "BF.RESERVE long 0.01 1000000; RENAME h g",
        "BF.ADD long a",
        "CF.RESERVE c 6 BUCKETSIZE 3 MAXITERATIONS 7 EXPANSION 3",
        &format!("CF.INSERT c ITEMS {many}"),
        "CF.INSERTNX c ITEMS 1 a a; CF.ADD d a; CF.DEL c 5; CF.DEL c 1099; CF.COMPACT c",
        "CF.RESERVE e 4 EXPANSION 0; CF.INSERT e ITEMS a b c d e f; CF.LOADCHUNK d 9 12345678",
        "CF.INSERT longcf CAPACITY 1000000 ITEMS a",
        "CMS.INITBYPROB m 0.1 0.1; CMS.INCRBY m a 1 b 0 c 5000000000",
        "PEXPIREAT m 1800000000000; CMS.INITBYDIM o 20 4",
        &format!("CMS.INCRBY o {many}"),
        "CMS.MERGE m 2 o o WEIGHTS 3 -1; CMS.INCRBY m a 1",
        "CMS.INITBYDIM longcms 100000 5; CMS.INCRBY longcms a 1",
        "TOPK.RESERVE t 12 9 2 0.987654321; TOPK.ADD t a b a",
        &format!("TOPK.INCRBY t {many}"),
        "TOPK.INCRBY t a 0 b 900 c x d 1; COPY t u; TOPK.ADD u a b c",
        "TOPK.RESERVE longtop 10000 100000 5 0.9; TOPK.ADD longtop a",
        "TDIGEST.CREATE q COMPRESSION 7; TDIGEST.ADD q 0.1 -1e-300 1.7976931348623157e308",
        &format!("PEXPIREAT q 1800000000000; TDIGEST.ADD q {many}"),
        "COPY q r; TDIGEST.ADD r 5; TDIGEST.MERGE q 2 r r; TDIGEST.ADD q 6",
        "TDIGEST.MERGE s 1 q COMPRESSION 300; TDIGEST.RESET r",
    ]);
}

#[test]
fn a_write_without_an_effect_changes_nothing() {
    let mut writer = Writer::new();
    run(&mut writer, "BF.ADD f a; CF.RESERVE c 4 EXPANSION 0; CF.INSERT c ITEMS a a a a");
    run(&mut writer, "CMS.INITBYDIM m 5 5; TOPK.RESERVE t 5");
    assert_no_effect(
        &mut writer,
        &[
            "BF.MADD f a a",
            "CF.ADDNX c a",
            "CF.ADD c a",
            "CF.DEL c b",
            "CF.COMPACT c",
            "CMS.INCRBY m a 0",
            "TOPK.INCRBY t a 0 b x",
        ],
    );
}

#[test]
fn a_merge_of_too_much_is_refused_where_it_is_applied() {
    let mut writer = Writer::new();
    let values: String = (0..6_000).map(|value| format!(" {value}")).collect();
    run(&mut writer, &format!("TDIGEST.CREATE t COMPRESSION 1000; TDIGEST.ADD t {values}"));
    run(&mut writer, "CMS.INITBYDIM m 250000 1");
    for (name, key) in [("CMS.MERGE", " m"), ("TDIGEST.MERGE", " t")] {
        let merge = format!("{name} {key} 5000 {}", key.repeat(5_000));
        assert_eq!(run(&mut writer, &merge), Outcome::Failed(Failure::TooMuchWork), "{name}");
    }
}

#[test]
fn the_least_work_of_a_transaction_follows_the_real_sizes() {
    let mut writer = Writer::new();
    let values: String = (0..500).map(|value| format!(" {value}")).collect();
    run(&mut writer, &format!("TDIGEST.CREATE u; TDIGEST.ADD u {values}; CF.ADD c a"));
    run(&mut writer, "TOPK.RESERVE deep 1 1 1024 1");
    let additions = encoded("CF.ADD c b").repeat(2);
    assert!(may_be_proposed(&writer, &[additions, encoded("CF.COMPACT c").repeat(8)].concat()));
    assert!(may_be_proposed(&writer, &encoded("TDIGEST.MERGE v 1 u").repeat(500)));
    let deep = encoded(&format!("TOPK.ADD deep {}", " item".repeat(16)));
    assert!(!may_be_proposed(&writer, &deep.repeat(5_000)));
}
