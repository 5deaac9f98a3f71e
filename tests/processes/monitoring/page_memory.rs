//! The live page's largest keys and memory by key prefix, and the sample behind them.

use serde_json::Value;

use crate::cluster::users::set_user;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::{Browser, Page};
use crate::monitoring::web::get;
use crate::storage::tiering::helpers::{await_cold, cold_cluster, fill};

/// A name that would run a script if it became markup. Its prefix is markup too.
const MARKUP: &str = "</td><img src=x onerror=window.hit=1>:<script>window.hit=1</script>";

fn sample(port: u16, query: &str) -> Value {
    let (code, body) = get(port, &format!("/api/sample?{query}"), "");
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// A sample that the time has not cut short.
fn complete_sample(port: u16, query: &str) -> Value {
    let attempt = || Some(sample(port, query)).filter(|sample| sample["is_complete"] == true);
    eventually("a sample is complete", SOON, attempt)
}

fn set_all(client: &mut Resp, names: impl Iterator<Item = String>, value: &str) {
    let pairs = names.flat_map(|name| [name, value.into()]);
    let words = Vec::from_iter(["MSET".into()].into_iter().chain(pairs));
    assert!(client.call(&words).unwrap().is_ok());
}

fn log_in(page: &mut Page, name: &str) {
    page.choose("#user");
    page.write(name);
    page.press("Tab");
    page.write("secret");
    page.press("Enter");
    page.until("!byId('dialog').open");
}

#[test]
fn a_browser_shows_the_largest_keys_and_the_prefixes_within_the_rights_of_its_user() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(2, &["--request-timeout=60000"]);
    let mut client = cluster.nodes[0].resp();
    ask(&mut client, "SELECT 1");
    set_all(&mut client, (0..30).map(|at| format!("app:cart:{at}")), "item");
    client.set("app:photo:1", &"x".repeat(2 << 20));
    client.set("hidden:plans", &"x".repeat(3 << 20));
    client.set(MARKUP, "1");
    client.set(&"long".repeat(10_000), "1");
    client.call(&[&b"SET"[..], b"\xff\x00:\xe2\x80\xae", &[b'x'; 1_000]]).unwrap();
    let mut page =
        browser.open(&format!("http://127.0.0.1:{}/#/memory?db=1", cluster.nodes[0].port));
    page.samples_until("The sample has all 35 keys.");
    page.shows("#largest tbody tr", "hidden:plans\tstring\t3 MB");
    page.shows("#prefixes", "app:\t31\t2 MB\t40 %");
    page.shows("#prefixes", "other keys\t1\t");
    page.shows("#largest", "longlong… 39.1 KB");
    page.shows("#largest", r"\xff\x00:\xe2\x80\xae");
    page.shows("#largest", MARKUP);
    page.shows("#prefixes", "<img src=x onerror=window.hit=1>:");
    assert_eq!(page.run("window.hit ?? document.querySelectorAll('img').length"), 0);
    page.choose("#prefixes [data-name='app:']");
    page.shows("#prefixes", "app:cart:\t30\t");
    page.shows("#largest tbody tr", "app:photo:1");
    page.choose("#prefix-tools button");
    page.shows("#prefixes", "hidden:");
    page.choose("#largest a");
    page.shows("#value h2", "hidden:plans");
    page.choose("#views [data-view=memory]");
    page.shows("#largest", "hidden:plans");

    let rights = ["on", ">secret", "~app:*", "+select", "+scan", "+memory|usage"];
    set_user(&mut client, &[&["tenant"], &rights[..]].concat());
    log_in(&mut page, "tenant");
    page.samples_until("This user may measure 31 of the sampled keys.");
    page.shows("#prefixes", "app:\t31\t2 MB\t100 %");
    page.shows("#largest tbody tr", "app:photo:1\t?");
    assert_eq!(page.run("byId('memory-view').textContent.includes('hidden')"), false);
    for (removed, restored, refusal) in [
        ("-scan", "+scan", "'scan'"),
        ("-memory|usage", "+memory|usage", "'memory|usage'"),
        ("db=0", "alldbs", "database"),
    ] {
        set_user(&mut client, &["tenant", removed]);
        page.samples_until(refusal);
        assert_eq!(page.run("byId('largest').textContent + byId('prefixes').textContent"), "");
        set_user(&mut client, &["tenant", restored]);
    }
    assert!(page.errors.is_empty(), "{:?}", page.errors);
}

#[test]
fn a_sample_is_bounded_and_its_sums_are_scaled_to_all_keys() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--request-timeout=60000"]);
    let (port, mut client) = (cluster.nodes[0].port, cluster.nodes[0].resp());
    ask(&mut client, "SELECT 2");
    set_all(&mut client, (0..100).map(|at| format!("{{tag}}{at:060000}")), "");
    let long = sample(port, "db=2");
    assert!(long["examined"].as_u64() <= Some(70) && long["is_complete"] == false, "{long:.200}");
    assert!(long.to_string().len() < 20_000);

    // One slot has three quarters of the keys.
    ask(&mut client, "SELECT 3");
    set_all(&mut client, (0..30_000).map(|at| format!("queue:{{tag}}{at:05}")), "");
    set_all(&mut client, (0..10_000).map(|at| format!("users:(tag){at:05}")), "");
    let many = sample(port, "db=3");
    assert!(many["population"] == 40_000 && many["examined"].as_u64() <= Some(20_000));
    let Some(mut browser) = Browser::start() else { return };
    let mut page = browser.open(&format!("http://127.0.0.1:{port}/#/memory?db=3"));
    page.samples_until("of 40,000 keys. The sums are estimates");
    // On a busy machine the time cuts a sample short, so the estimate may need several samples.
    page.until(
        r"/queue:\s≈ (29|30),\d{3}\s.*\s7\d %/.test(byId('prefixes').innerText)
            || !byId('sample').innerText.startsWith('Taking') && byId('sample-again').click()",
    );
}

#[test]
fn a_sample_has_the_sizes_of_memory_usage_and_needs_a_login() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (port, mut client) = (cluster.nodes[0].port, cluster.nodes[0].resp());
    client.set("long", &"x".repeat(300_000));
    for line in ["HSET hash a 1", "JSON.SET json $ [1]", "XADD stream * a 1", "BF.ADD filter a"] {
        assert!(ask(&mut client, line).error().is_none(), "{line}");
    }
    let elements = (0..5_000).map(|at| at.to_string());
    client
        .call(&Vec::from_iter(["SADD".into(), "set".into()].into_iter().chain(elements)))
        .unwrap();
    let largest = complete_sample(port, "")["largest"].take();
    assert_eq!(largest.as_array().unwrap().len(), 7);
    for key in largest.as_array().unwrap() {
        let name = key["name"].as_str().unwrap();
        assert_eq!(
            key["bytes"].as_u64(),
            ask(&mut client, &format!("MEMORY USAGE {name}")).number()
        );
        assert_eq!(key["type"], ask(&mut client, &format!("TYPE {name}")).text());
    }
    for query in ["db=256", "db=x", "prefix=f", "group=x"] {
        assert_eq!(get(port, &format!("/api/sample?{query}"), "").0, 400, "{query}");
    }
    // Another site may let its own name lead to this node.
    assert_eq!(get(port, "http://other.example/api/sample", "").0, 403);
    set_user(&mut client, &["default", ">secret"]);
    for (login, code) in [("", 401), ("guess", 401), ("secret", 200)] {
        let header = format!("Authorization: Bearer {login}\r\n");
        assert_eq!(get(port, "/api/sample", &header).0, code, "{login}");
    }
}

#[test]
fn a_sample_reads_no_cold_value() {
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    fill(node, 0..30);
    await_cold(node, 30);
    let reads = node.info_number("cold_reads");
    let sums = complete_sample(node.port, "")["prefixes"][0].take();
    assert_eq!((&sums["name"], &sums["cold_bytes"]), (&"key:".into(), &30_000.into()));
    assert_eq!(node.info_number("cold_reads"), reads);
}
