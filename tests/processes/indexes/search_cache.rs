//! The index cache of a real node.

use std::fs;
use std::path::PathBuf;

use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::groups::expect;
use crate::indexes::search::{CREATE, fill, found};

fn files(cluster: &Cluster) -> Vec<PathBuf> {
    let paths = fs::read_dir(&cluster.nodes[0].dir).unwrap().map(|it| it.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "cache")).collect()
}

fn await_figure(cluster: &Cluster, name: &str, value: &str) {
    let client = &mut cluster.nodes[0].resp();
    eventually(name, SOON, || (client.info(name) == value).then_some(()));
}

fn restart(cluster: &mut Cluster) {
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    await_figure(cluster, "search_indexes_loading", "0");
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(found(client, "@n:[0 3]"), ["doc:0", "doc:2", "doc:3", "doc:new"]);
    assert_eq!(found(client, "@color:{red} @n:[0 3]"), ["doc:0", "doc:3"]);
}

#[test]
fn a_killed_node_indexes_only_what_its_file_lacks_and_all_if_that_is_damaged() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    fill(client, 3_000);
    expect(client, CREATE, "+OK");
    await_figure(&cluster, "search_cache_saves", "1");
    expect(client, "DEL doc:1", ":1");
    expect(client, "HSET doc:2 color blue", ":0");
    expect(client, "HSET doc:new n 1", ":1");
    restart(&mut cluster);
    await_figure(&cluster, "search_cache_reused_documents", "2998");

    let path = files(&cluster).remove(0);
    let mut bytes = fs::read(&path).unwrap();
    bytes[50_000] ^= 1;
    fs::write(&path, bytes).unwrap();
    restart(&mut cluster);
    await_figure(&cluster, "search_cache_rejections", "1");
    await_figure(&cluster, "search_cache_saves", "1");

    expect(&mut cluster.nodes[0].resp(), "FLUSHALL", "+OK");
    eventually("the file goes", SOON, || files(&cluster).is_empty().then_some(()));
}
