//! Short requests on large values, at a node that has no memory for a copy.

use nodesync::types::FreeMemory;

use crate::bench::Bench;

/// A store with the data of these requests, in a process without free memory.
fn full_after(requests: &str) -> Bench {
    let mut bench = Bench::new(6_000);
    bench.run(requests).unwrap();
    bench.working_memory().set_gauge(Box::new(|| FreeMemory::exactly(0)));
    bench
}

#[test]
fn a_removal_from_all_pages_copies_none() {
    for (filling, removal) in [
        ("RPUSH big n{a $line}", "LREM big 0 a"),
        ("RPUSH big n{a a a a a}", "LREM big 0 a"),
        ("ZADD big n{# a-member-with-a-rather-long-name-#}", "ZREMRANGEBYRANK big 0 1000"),
    ] {
        let mut bench = full_after(filling);
        bench.working_memory().set_max(4 << 20);
        let held = bench.measure(removal).unwrap().counts.held;
        assert!(held < 100_000, "{filling}: {held}");
    }
}

#[test]
fn a_read_whose_copies_do_not_fit_is_refused() {
    let pending =
        "n{XADD big #-1 f v ;} XGROUP CREATE big g 0 ; XREADGROUP GROUP g $line STREAMS big >";
    for (filling, reads) in [
        ("HSET big a $long b $long", &["HMGET big a b"][..]),
        ("RPUSH big n{a a a a a}", &["LPOS big a COUNT 0"]),
        ("SADD big a", &["SRANDMEMBER big -100000"]),
        ("SET big $word", &["LCS big big"]),
        (pending, &["XPENDING big g - + $n", "XINFO STREAM big FULL COUNT 0"]),
    ] {
        let mut bench = full_after(filling);
        for read in reads {
            let result = bench.run(read).map(<[u8]>::len);
            assert!(result.as_ref().is_err_and(|it| it.starts_with("-OOM")), "{read}: {result:?}");
        }
    }
}

#[test]
fn a_write_whose_copies_do_not_fit_takes_effect() {
    let mut bench = full_after(
        "HSET big a $long b $long ; XADD jobs 1-1 a $long b $long ; XGROUP CREATE jobs g 0",
    );
    bench.run("!HGETDEL big FIELDS 2 a b").unwrap();
    bench.run("!XREADGROUP GROUP g owner STREAMS jobs >").unwrap();
    assert_eq!(bench.run("EXISTS big ; XACK jobs g 1-1").unwrap(), b":0\r\n:1\r\n");
}

#[test]
fn a_long_element_of_an_array_is_popped_without_a_copy() {
    let mut bench = full_after("JSON.SET big $ [] ; JSON.ARRAPPEND big $ $document");
    let text = bench.run("JSON.GET big [0]").unwrap().to_vec();
    let unread = bench.measure("COPY big new => CLIENT REPLY SKIP ; JSON.ARRPOP new").unwrap();
    assert!(unread.has_written && unread.counts.held < 500_000, "{unread:?}");
    assert!(bench.run("JSON.ARRPOP big").unwrap() == text);
    assert_eq!(bench.run("JSON.ARRLEN big").unwrap(), b":0\r\n");
}

#[test]
fn the_deliveries_of_many_short_streams_count_together() {
    let mut bench = full_after("n{XADD s# 1-1 f $line ; XGROUP CREATE s# g 0 ;} PING");
    let reply = bench.run("!XREADGROUP GROUP g owner STREAMS n{s#} n{>}").unwrap();
    assert!(String::from_utf8_lossy(reply).contains("-UNKNOWN"));
}
