//! A member leaves the leadership, and goes on serving.

use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::counting::{Counter, Counting};
use crate::common::{SOON, eventually, shared, tool};

#[test]
fn the_highest_of_the_others_leads_until_the_maintenance_ends() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let [low, middle, high] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    let counting = Counting::start(&cluster.nodes[2], 4, &[Counter::STRING]);
    let (code, out, err) = tool::run(&format!("member maintenance {high} on --node {high}"));
    assert_eq!((code, out), (Some(0), format!("{high} is in maintenance\n")), "{err}");
    assert_ne!(cluster.nodes[2].leader(), Some(high));
    cluster.wait_until_led_by(middle);
    counting.finish(&cluster.nodes[2]);

    cluster.nodes[2].stop();
    cluster.nodes[2].start();
    let status = eventually("the cluster is healthy", SOON, || {
        let (code, out, _) = tool::run(&format!("status --node {low}"));
        (code == Some(0)).then_some(out)
    });
    assert!(status.contains(&format!("warning: {high} is in maintenance")), "{status}");

    // Its vote still counts.
    cluster.nodes[1].kill();
    cluster.wait_until_led_by(low);
    let mut client = cluster.nodes[0].resp();
    let wrong = ask(&mut client, &format!("MEMBER MAINTENANCE {high} maybe"));
    assert_eq!(wrong.error(), Some("ERR syntax error"));
    assert!(ask(&mut client, &format!("MEMBER MAINTENANCE {high} OFF")).is_ok());
    cluster.wait_until_led_by(high);
}
