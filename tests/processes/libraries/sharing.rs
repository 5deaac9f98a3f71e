//! Applications share a cluster with a greedy user, set up as `docs/guides/sharing.md` says.
//!
//! BullMQ works in one database, and sessions live in another. The greedy user is at all its limits
//! before they start, and goes on through a failover. The applications must get no error and lose
//! no key, and the operator must be able to log in and to see who it is.

use std::io::{self, Seek, Write};

use super::greedy::{self, Greedy, await_more};
use super::{Program, finish_programs};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, busy, eventually, tool};
use crate::connections::examples::can_load;

const MAXMEMORY: usize = 16 << 20;
const QUOTA: usize = 2 << 20;
const MAXCLIENTS: usize = 100;
const CONNECTIONS_PER_USER: usize = 30;

const PASSWORD: &str = "admin";

/// An application, with a user and a database of its own.
struct Tenant {
    runtime: &'static str,
    /// A statement that needs the library.
    library: &'static str,
    program: &'static str,
    user: &'static str,
    database: &'static str,
}

const TENANTS: [Tenant; 2] = [
    Tenant {
        runtime: "node",
        library: "require('ioredis'), require('bullmq')",
        program: "bullmq_jobs.js",
        user: "queue",
        database: "1",
    },
    Tenant {
        runtime: "python3",
        library: "import redis",
        program: "web_sessions.py",
        user: "web",
        database: "2",
    },
];

/// The rounds that each application does in each stage.
const ROUNDS: u64 = 3;

/// Each round of each application leaves one key: a finished job, or a session.
fn key_count(operator: &mut Resp, database: &str) -> u64 {
    assert_eq!(ask(operator, &format!("SELECT {database}")), *"OK");
    ask(operator, "DBSIZE").number().expect("DBSIZE")
}

fn configure(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.password = Some(PASSWORD.into());
        node.flags.extend([
            format!("--maxmemory={MAXMEMORY}"),
            format!("--maxmemory-quota={}:{QUOTA}", greedy::DATABASE),
            // Without the quota, a full node would evict the sessions.
            "--maxmemory-policy=2:volatile-lru".into(),
            "--maxmemory-scripts=1mb".into(),
            format!("--maxclients={MAXCLIENTS}"),
            format!("--maxclients-per-user={CONNECTIONS_PER_USER}"),
            // The limit holds for the neighbours too. On a busy machine, one of BullMQ's scripts
            // can take over 100 ms.
            "--script-time-limit=500".into(),
        ]);
    }
}

fn add_users(nodes: &[&Node]) {
    let users = TENANTS.iter().map(|tenant| (tenant.user, tenant.database));
    for (user, database) in users.chain([(greedy::USER, greedy::DATABASE)]) {
        let rules = "~* +@all -@dangerous -function -script +script|load +info";
        let line = format!("ACL SETUSER {user} on >secret {rules} db={database}");
        assert_eq!(ask(&mut nodes[0].resp(), &line), *"OK");
        for node in nodes {
            eventually(&format!("{} knows {user}", node.port), SOON, || {
                node.resp().call(&["AUTH", user, "secret"]).unwrap().is_ok().then_some(())
            });
        }
    }
}

fn start_tenant(tenant: &Tenant, ports: [u16; 2]) -> Program {
    let Tenant { runtime, program, user, database, .. } = tenant;
    let urls = ports.map(|port| format!("{user}:secret@127.0.0.1:{port}/{database}"));
    let mut program = Program::start(runtime, program, &urls);
    program.await_first_round();
    program.process.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    program
}

/// Waits until each habit has met its limit, often enough to exhaust a node without that limit.
fn await_limits(greedy: &Greedy) {
    let payloads = MAXMEMORY / greedy::PAYLOAD_LEN;
    await_more("the quota refuses writes", &greedy.writes.refused, payloads);
    await_more("scripts are not loaded", &greedy.loads.refused, MAXMEMORY / greedy::SCRIPT_LEN);
    await_more("logins are refused", &greedy.logins.refused, 2 * MAXCLIENTS);
    await_more("endless scripts are stopped", &greedy.endless_scripts.refused, 1);
}

/// Waits until both applications have done further rounds.
fn await_work(node: &Node, programs: &mut [Program]) {
    let mut operator = node.resp();
    for (tenant, program) in TENANTS.iter().zip(programs) {
        let goal = key_count(&mut operator, tenant.database) + ROUNDS;
        eventually(&format!("{} works", tenant.program), 4 * SOON, || {
            assert!(program.process.0.try_wait().unwrap().is_none(), "{}", program.report());
            (key_count(&mut operator, tenant.database) >= goal).then_some(())
        });
    }
}

/// A new connection of the operator gets in, and finds the greedy user and its database.
fn assert_operator_sees_the_culprit(node: &Node) {
    let clients = ask(&mut node.resp(), "CLIENT LIST").text();
    let of_greedy = clients.matches(&format!(" user={} ", greedy::USER)).count();
    assert_eq!(of_greedy, CONNECTIONS_PER_USER, "{clients}");

    let (_, status, errors) =
        tool::run(&format!("status --node {} --requirepass {PASSWORD}", node.port));
    let status = status.split_whitespace().collect::<Vec<_>>().join(" ");
    for finding in [
        &format!("refuses logins of the user {}", greedy::USER),
        &format!("database {} ", greedy::DATABASE),
        &format!("the user {} has added", greedy::USER),
        "SCRIPT FLUSH",
    ] {
        assert!(status.contains(finding), "{finding}: {status}{errors}");
    }
}

/// The applications and the greedy user connect to the two lowest nodes of the first group, which
/// survive. One of them becomes the leader.
fn share(mut groups: Vec<&mut Cluster>) {
    add_users(&Vec::from_iter(groups.iter().flat_map(|group| &group.nodes)));
    let ports = [0, 1].map(|at| groups[0].nodes[at].port);
    let greedy = Greedy::start(&ports);
    await_limits(&greedy);
    let mut programs = Vec::from(TENANTS.map(|tenant| start_tenant(&tenant, ports)));
    await_work(&groups[0].nodes[0], &mut programs);

    for group in &mut groups {
        group.nodes[2].kill();
    }
    for group in &groups {
        group.wait_until_led_by(group.nodes[1].port);
    }
    await_limits(&greedy);
    await_work(&groups[0].nodes[0], &mut programs);
    groups[0].nodes[..2].iter().for_each(assert_operator_sees_the_culprit);

    // As a cache, the greedy database takes all writes, and evicts only its own keys. Meanwhile the
    // former leaders return.
    let policy = format!("CONFIG SET maxmemory-policy {}:allkeys-lru", greedy::DATABASE);
    assert_eq!(ask(&mut groups[0].nodes[0].resp(), &policy), *"OK");
    groups.iter_mut().for_each(|group| group.start_all());
    let payloads = groups.len() * MAXMEMORY / greedy::PAYLOAD_LEN;
    await_more("the cache takes writes", &greedy.writes.accepted, payloads);
    for group in &groups {
        group.wait_until_led_by(group.nodes[2].port);
    }
    await_work(&groups[0].nodes[0], &mut programs);

    // BullMQ only prints the errors of its workers, and tries again.
    let logs = Vec::from_iter(programs.iter().map(|program| program.log.try_clone().unwrap()));
    finish_programs(programs);
    for mut log in logs {
        log.rewind().unwrap();
        assert_eq!(io::read_to_string(log).unwrap(), "");
    }
}

fn are_installed() -> bool {
    TENANTS.iter().all(|tenant| can_load(tenant.runtime, tenant.library, tenant.program))
}

#[test]
#[ignore = "long: .ci/nightly"]
fn a_greedy_user_harms_no_neighbour_through_a_failover() {
    let _busy = busy();
    if !are_installed() {
        return;
    }
    let mut cluster = Cluster::new(3, &[]);
    configure(&mut cluster);
    cluster.start_all();
    cluster.wait_until_ready();
    share(vec![&mut cluster]);
}

#[test]
#[ignore = "long: .ci/nightly"]
fn a_greedy_user_harms_no_neighbour_through_the_failovers_of_two_groups() {
    let _busy = busy();
    if !are_installed() {
        return;
    }
    let mut groups = Groups::new([3, 3], &[]);
    configure(&mut groups.first);
    configure(&mut groups.second);
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    share(vec![&mut groups.first, &mut groups.second]);
}
