//! The charts of the live page, in a real browser. One browser goes through all cases, because its
//! start costs more than any of them.

use serde_json::{Value, json};

use crate::common::client::ask;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::{Browser, Page};

/// A script for the readings above the chart with this title.
fn readings(title: &str) -> String {
    let outputs = format!("document.querySelectorAll('[aria-label=\"{title}\"] output')");
    format!("[...{outputs}].map(it => it.innerText).join(', ')")
}

#[test]
fn a_browser_draws_percentiles_keys_and_memory() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let mut groups = Groups::halved([3, 1], &[]);
    let mut far = groups.second.nodes[0].resp();
    for (slots, name) in [(LOWER, "a"), (LOWER, "b"), (UPPER, "c")] {
        assert!(ask(&mut far, &format!("SET {} 1", key_in(slots, name))).is_ok());
    }
    let mut page = browser.open(&format!("http://127.0.0.1:{}/", groups.first.nodes[0].port));
    let keys = readings("Keys");
    page.until(&format!("{keys} == '3'"));
    page.until(&format!("{} == byId('memory').innerText", readings("Memory")));

    assert!(ask(&mut far, "CONFIG RESETSTAT").is_ok());
    let has_peak = "steps().some(step => p99(step.commands) >= 700000)";
    eventually("the p99 has the slow command of the other group", SOON, || {
        assert!(ask(&mut far, "DEBUG SLEEP 0.7").is_ok());
        (page.run(has_peak) == true).then_some(())
    });
    for title in ["Latency", "Disk sync", "Time to quorum"] {
        let has_both = format!("/^[\\d.]+ [µm]?s, [\\d.]+ [µm]?s$/.test({})", readings(title));
        eventually("the chart has a mean and a p99", SOON, || {
            assert!(ask(&mut far, &format!("SET {} 2", key_in(UPPER, "c"))).is_ok());
            (page.run(&has_both) == true).then_some(())
        });
    }

    groups.first.nodes[1].kill();
    // The link between the groups may have led to the killed member.
    let delete = format!("DEL {}", key_in(LOWER, "a"));
    eventually("the key is deleted", SOON, || ask(&mut far, &delete).number());
    page.until(&format!("{keys} == '2'"));
    // Now the past comes from the histories of the nodes.
    page.reload();
    page.until(&format!("{keys} == '2'"));
    page.until("steps().some(step => step.keys == 3 && step.memory > 0)");
    page.until(has_peak);
    let lacks_no_time = "[...seconds.values()].flatMap(second => TIMED.map(name => second[name]))
        .every(it => Math.abs(total([...it.buckets.values()], Number) - it.count) < 1e-3)";
    assert_eq!(page.run(lacks_no_time), true, "the buckets cover the same times as the mean");

    groups.second.nodes[0].kill();
    page.until(&format!("{keys} == '–' && {} == '–'", readings("Memory")));

    computes_percentiles(&mut page);
    sums_keys_and_memory(&mut page);
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

/// The readings of a chart, if the page knows only these nodes. Each has a view at the beginning
/// and one at the end of a second. They are in the `group` that they name, or in the page's own.
fn readings_for(page: &mut Page, title: &str, nodes: &[[Value; 2]]) -> Value {
    page.run(&format!(
        "{{ seconds.clear();
            cursor = thisSecond() - 10;
            for (const views of {}) {{
                const node = {{ group: views[0].group, isFar: 'group' in views[0] }};
                const stages = {{ sync: noTimes(), quorum: noTimes() }};
                for (const [i, view] of views.entries()) {{
                    const rest = {{ at_ms: 1000 * i, commands: noTimes(), stages, leader: null }};
                    measure(node, {{ ...rest, ...view }}, 1000 * (cursor + i));
                }}
            }}
            drawCharts();
            {} }}",
        json!(nodes),
        readings(title)
    ))
}

/// A view with commands that took these microseconds so many times.
fn commands(buckets: &[(u64, u64)]) -> Value {
    let count: u64 = buckets.iter().map(|(_, count)| count).sum();
    let us: u64 = buckets.iter().map(|(us, count)| us * count).sum();
    json!({"commands": {"count": count, "us": us, "buckets": buckets}})
}

fn computes_percentiles(page: &mut Page) {
    let new = |before: &[(u64, u64)], after: &[(u64, u64)]| [commands(before), commands(after)];
    let without_buckets = |count: u64| json!({"commands": {"count": count, "us": 100 * count}});
    let older = |count| [without_buckets(0), without_buckets(count)];
    let quick = || new(&[], &[(100, 99)]);
    for (case, nodes, shown) in [
        ("no commands", vec![new(&[(100, 5)], &[(100, 5)])], "–, –"),
        ("a slow past", vec![new(&[(900, 50)], &[(100, 9), (900, 50)])], "100 µs, 100 µs"),
        ("1 % is slow", vec![quick(), new(&[], &[(900, 1)])], "108 µs, 100 µs"),
        ("2 % are slow", vec![quick(), new(&[], &[(900, 2)])], "116 µs, 900 µs"),
        ("a restart", vec![new(&[(100, 50)], &[(100, 2)])], "100 µs, 100 µs"),
        ("a busy restart", vec![new(&[(100, 2)], &[(900, 50)])], "900 µs, 900 µs"),
        ("an upgrade", vec![[without_buckets(2), commands(&[(900, 50)])]], "900 µs, 900 µs"),
        ("an older node with 1 %", vec![quick(), older(1)], "100 µs, 100 µs"),
        ("an older node with 2 %", vec![quick(), older(2)], "100 µs, –"),
    ] {
        assert_eq!(readings_for(page, "Latency", &nodes), shown, "{case}");
    }
}

fn sums_keys_and_memory(page: &mut Page) {
    let member = |keys: u64, kb: u64, applied: u64, groups: u64| {
        let view = json!({
            "keys": keys, "memory_bytes": kb << 10, "applied": applied, "groups_known": groups,
        });
        [view.clone(), view]
    };
    let mut far = member(30, 40, 1, 2);
    far[0]["group"] = 2.into();
    for (case, nodes, shown) in [
        ("a member lags", vec![member(5, 6, 9, 1), member(7, 8, 3, 1)], ["5", "8 KB"]),
        ("an older history", vec![member(5, 6, 9, 1), [json!({}), json!({})]], ["5", "6 KB"]),
        ("two groups", vec![member(5, 6, 9, 2), far], ["35", "46 KB"]),
        ("a group is missing", vec![member(5, 6, 9, 2)], ["–", "–"]),
    ] {
        let found = ["Keys", "Memory"].map(|title| readings_for(page, title, &nodes));
        assert_eq!(found, shown, "{case}");
    }
}
