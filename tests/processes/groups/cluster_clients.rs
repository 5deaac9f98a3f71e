//! Clients of Redis Cluster and plain clients on the same two groups.

use std::process::Command;
use std::time::Duration;

use super::{Side, ask, assert_error, expect, fill, slot_of};
use crate::common::cluster::run_to_end;
use crate::common::groups::Groups;
use crate::common::{cache_python_modules, shared};
use crate::connections::examples::can_load;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/groups/programs");

/// Runtime, a statement that needs the libraries, and program.
const PROGRAMS: [[&str; 3]; 2] = [
    ["python3", "import redis", "cluster_client.py"],
    ["node", "require('redis'), require('ioredis')", "cluster_client.js"],
];

const KEYS: usize = 100;

#[test]
fn cluster_clients_get_shares_and_redirections_and_plain_clients_neither() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    fill(&mut groups.node(1).resp(), KEYS);
    Side::both(&groups).iter().for_each(only_a_slot_aware_client_is_redirected);
    a_change_of_libraries_succeeds_once_for_each_group(&groups);
    for [runtime, libraries, name] in PROGRAMS {
        if can_load(runtime, libraries, name) {
            let mut program = Command::new(runtime);
            cache_python_modules(&mut program);
            program.arg(format!("{FOLDER}/{name}"));
            program.args([groups.node(1).port.to_string(), KEYS.to_string()]);
            let (code, output) = run_to_end(program, Duration::from_secs(120));
            assert_eq!(code, Some(0), "{name}: {output}");
        }
    }
}

fn only_a_slot_aware_client_is_redirected(side: &Side<'_>) {
    let (client, own, foreign) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
    // Tools that are plain clients ask for the slots, too.
    ask(client, "CLUSTER SLOTS");
    expect(client, &format!("GET {foreign}"), "nil");
    expect(client, "DBSIZE", &format!(":{KEYS}"));

    expect(client, "CLIENT SETNAME slot-aware:worker", "+OK");
    let moved = format!("MOVED {} 127.0.0.1:{}", slot_of(&foreign).start(), side.other.port);
    let commands = [vec!["GET", &own], vec!["SET", &foreign, "1"], vec!["MGET", &foreign, &own]];
    let replies = client.pipeline(&commands).unwrap();
    assert_eq!(format!("{:?} {:?}", replies[0], replies[2]), "nil [nil, nil]");
    assert_eq!(replies[1].error(), Some(&*moved));
    assert_eq!(client.call(&["EVAL", "return 1", "1", &foreign]).unwrap().error(), Some(&*moved));
    let keys = ask(client, "KEYS *");
    assert!(keys.items().iter().all(|key| side.own_slots.contains(slot_of(&key.text()).start())));
    expect(client, "DBSIZE", &format!(":{}", keys.items().len()));

    expect(client, "RESET", "+RESET");
    expect(client, &format!("GET {foreign}"), "nil");
}

fn a_change_of_libraries_succeeds_once_for_each_group(groups: &Groups) {
    let [first, second] = &mut [1, 2].map(|group| groups.node(group).resp());
    let code = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    assert_eq!(second.call(&["FUNCTION", "LOAD", code]).unwrap(), *"lib");
    assert_error(&second.call(&["FUNCTION", "LOAD", code]).unwrap(), &["already exists"]);
    let other_code = code.replace('1', "2");
    assert_error(&first.call(&["FUNCTION", "LOAD", &other_code]).unwrap(), &["already exists"]);
    assert_eq!(first.call(&["FUNCTION", "LOAD", code]).unwrap(), *"lib");
    assert_error(&first.call(&["FUNCTION", "LOAD", code]).unwrap(), &["already exists"]);
    expect(first, "FUNCTION DELETE lib", "+OK");
    expect(second, "FUNCTION DELETE lib", "+OK");
    assert_error(&ask(second, "FUNCTION DELETE lib"), &["not found"]);
}
