//! What operators see of tiering.

use super::helpers::{assert_filled, await_cold, cold_cluster, fill};
use crate::common::shared;
use crate::common::tool::run;
use crate::monitoring::browser::Browser;
use crate::monitoring::web::get;

#[test]
fn info_metrics_top_and_the_page_show_cold_values_and_their_reads() {
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    fill(node, 0..30);
    await_cold(node, 30);
    assert_filled(node, 0..30);
    // The wait for the node has had some hits, and perhaps some misses.
    let misses = node.info_number("tiering_misses");
    assert!(misses >= 30, "{misses}");
    for _ in node.info_number("tiering_hits")..3 * misses {
        assert_eq!(node.resp().get("absent"), None);
    }
    assert_eq!(node.resp().info("tiering_hit_rate"), "0.7500");

    let (_, metrics) = get(node.port, "/metrics", "");
    let misses = format!("tiering_misses_total {misses}");
    for sample in ["cold_bytes 30000", "cold_keys 30", &misses, "damaged_keys 0"] {
        assert!(metrics.contains(&format!("\nnodesync_{sample}\n")), "{sample}: {metrics}");
    }
    for name in ["resident_data_bytes", "cold_read_seconds_total", "repaired_keys_total"] {
        assert!(metrics.contains(&format!("\nnodesync_{name} ")), "{name}: {metrics}");
    }

    let (_, top, _) = run(&format!("top -n 1 --node {}", node.port));
    let row = top.lines().skip_while(|line| !line.contains("resident")).nth(1);
    assert!(row.is_some_and(|row| row.contains(&nodesync::types::size(30_000))), "{top}");

    let Some(mut browser) = Browser::start() else { return };
    let mut page = browser.open(&format!("http://127.0.0.1:{}/", node.port));
    page.shows(".tiering:not([hidden]) #hit-rate", "75 %");
    page.shows("#cold-read", "ms");
    page.shows("#resident", "KB");
    page.shows("#cold", "29.3 KB");
}
