//! `export --form rdb` and `redis-cli --rdb` give files that real servers load.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};

use super::sample::{KEYS, assert_ends, assert_equal, empty_cluster, expire_fields, fill, say};
use crate::common::client::{Reply, Resp, ask, request};
use crate::common::groups::Groups;
use crate::common::tool::{output_of, result_of};
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use nodesync::rng::Rng;

/// A server that has loaded a copy of this file.
fn loaded(program: &Program, file: &Path) -> Redis {
    let dir = tempfile::tempdir().unwrap();
    fs::copy(file, dir.path().join("dump.rdb")).unwrap();
    program.start_in(dir, &[])
}

/// Runs the client that comes with a server. Returns its error output if it fails.
fn cli(program: &Program, port: u16, options: &str, file: &Path) -> Result<(), String> {
    let _ = fs::remove_file(file);
    let mut command = Command::new(program.cli());
    command.args(["-p", &port.to_string()]).args(options.split(' ')).arg(file);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (code, _, errors) = result_of(output_of(child));
    if code == Some(0) { Ok(()) } else { Err(errors) }
}

#[test]
fn each_server_loads_the_export_of_all_groups_and_losses_are_named() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (port, node) = (groups.node(2).port, &mut groups.node(2).resp());
    let file = groups.first.scratch.path().join("dump.rdb");
    let export = format!("export --node {port} --form rdb {}", file.display());
    fill(node);
    assert_ends(&export, 0, &[&format!("exported {KEYS} keys\nexported 1 library")]);
    for program in Program::all() {
        assert_equal(loaded(&program, &file).port.number, port);
        let refusal = cli(&program, port, "--rdb", &file.with_extension("cli")).unwrap_err();
        assert!(refusal.contains("export --form rdb writes all groups"), "{refusal}");
        cli(&program, port, "--functions-rdb", &file.with_extension("cli")).unwrap();
        let redis = loaded(&program, &file.with_extension("cli"));
        assert_eq!(
            (redis.call("FCALL one 0"), redis.call("DBSIZE")),
            (Reply::Integer(1), Reply::Integer(0))
        );
    }

    expire_fields(node);
    assert_ends(&export, 1, &["not exported: hash: ", "not exported: long:hash: ", "--rdb-for"]);
    for program in Program::all().iter().filter(|program| program.has_field_expiries()) {
        let reader = if program.is_valkey { "valkey-9" } else { "redis-7.4" };
        assert_ends(&format!("{export} --rdb-for {reader}"), 0, &[]);
        assert_equal(loaded(program, &file).port.number, port);
    }
    say(node, "BF.ADD filter a");
    let said =
        assert_ends(&format!("{export} --rdb-for redis-8.8"), 1, &["not exported: filter: "]);
    assert!(said.contains("of 1 key") && !said.contains("--rdb-for"), "{said}");
    let copy = empty_cluster(1, &[]);
    assert_ends(&format!("import --node {} {}", copy.nodes[0].port, file.display()), 0, &[]);
    say(node, "DEL filter");
    assert_equal(copy.nodes[0].port, port);
}

#[test]
fn the_cli_of_each_server_gets_all_data_from_any_node_or_an_error() {
    let _shared = shared();
    let mut cluster = empty_cluster(3, &[]);
    let (leader, file) = (&mut cluster.nodes[2].resp(), cluster.scratch.path().join("dump.rdb"));
    fill(leader);
    let Some(oldest) = Program::on_path() else { return };
    for program in Program::all() {
        // The followers have different front ends.
        for node in &cluster.nodes[..2] {
            say(leader, "INCR latest");
            cli(&program, node.port, "--rdb", &file).unwrap();
            assert_equal(loaded(&program, &file).port.number, node.port);
        }
    }
    let port = cluster.nodes[0].port;
    expire_fields(leader);
    cli(&oldest, port, "--rdb", &file).unwrap();
    assert!(fs::read(&file).unwrap().starts_with(b"REDIS0012"));
    for program in Program::all().iter().filter(|it| it.has_field_expiries() && !it.is_valkey) {
        assert_equal(loaded(program, &file).port.number, port);
    }

    let refusal = |options| cli(&oldest, port, options, &file).unwrap_err();
    say(
        leader,
        "ACL SETUSER some on >secret +@all ~own, ACL SETUSER all on >secret +sync +replconf %R~*",
    );
    // A strong read waits until this node has the users.
    say(&mut cluster.nodes[0].resp(), "GET latest");
    assert!(refusal("--user some --pass secret --rdb").contains("NOPERM"));
    cli(&oldest, port, "--user all --pass secret --rdb", &file).unwrap();
    say(leader, "REPLCONF listening-port 6379");
    let replica = ask(leader, "SYNC");
    assert!(
        replica.error().is_some_and(|text| text.contains("a replica uses PSYNC")),
        "{replica:?}"
    );
    say(leader, "FT.CREATE docs SCHEMA n TAG");
    assert!(refusal("--rdb").contains("index") && !file.exists());
    say(leader, "FT.DROPINDEX docs");
    say(leader, "BF.ADD filter a");
    assert!(refusal("--rdb").contains("'filter' in database 0: RDB has no form") && !file.exists());
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    let refusal = refusal("--rdb");
    assert!(refusal.contains("CLUSTERDOWN") || refusal.contains("TRYAGAIN"), "{refusal}");
}

#[test]
fn a_transfer_counts_as_a_backup_until_its_client_leaves_or_loses_its_rights() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (node, mut rng) = (&cluster.nodes[0], Rng::new(3));
    let admin = &mut node.resp();
    // More than the buffers of a socket hold, so that the transfer waits for its client.
    let value: Vec<u8> = (0..1 << 17).flat_map(|_| rng.bits().to_le_bytes()).collect();
    for key in 0..16_u8 {
        assert!(admin.call(&[&b"SET"[..], &[key], &value]).unwrap().is_ok());
    }
    say(admin, "ACL SETUSER reader on >secret +@all ~*");
    let _backups = [(); 3].map(|()| {
        let mut client = node.resp();
        say(&mut client, "BACKUP");
        client
    });
    let begin = || {
        let (mut client, mut first) = (node.resp(), [0]);
        say(&mut client, "AUTH reader secret, REPLCONF rdb-only 1");
        client.send_bytes(&request(&["SYNC"])).unwrap();
        client.stream().read_exact(&mut first).unwrap();
        (first == *b"$").then_some(client)
    };
    let first: Resp = begin().unwrap();
    assert!(
        ask(admin, "BACKUP").error().is_some_and(|text| text.starts_with("TRYAGAIN 4 backups"))
    );
    assert!(begin().is_none());
    drop(first);
    let second = eventually("the place is free again", SOON, begin);
    say(admin, "ACL SETUSER reader resetkeys");
    let mut rest = Vec::new();
    second.stream().read_to_end(&mut rest).unwrap();
    assert!(rest.len() < 16 * value.len(), "{} bytes", rest.len());
}
