//! Rolling upgrades between real programs: nodes of a release, built from the history of this
//! repository, are replaced one by one under load.
//!
//! ```sh
//! cargo test --test upgrade -- --ignored
//! ```

mod common;
#[path = "common/released_program.rs"]
mod released_program;
#[path = "upgrade/tools.rs"]
mod tools;
#[path = "upgrade/weights.rs"]
mod weights;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use common::client::{Reply, Resp, ask};
use common::cluster::{Cluster, Node, run_to_end};
use common::counting::{Counter, Counting};
use common::groups::{Groups, LOWER, UPPER, key_in};
use common::{SOON, binary, busy, eventually, pipelines, shared};
use nodesync::types::Level;

/// A released program.
struct Release {
    commit: &'static str,
    /// Its newest feature level.
    level: Level,
    /// The load that it can serve.
    counters: &'static [Counter],
}

const FIRST_RELEASE: Release =
    Release { commit: "d5cb4c7", level: Level::USERS, counters: COUNTERS.split_at(1).0 };

const SECOND_RELEASE: Release =
    Release { commit: "17d770e", level: Level::STREAMS, counters: COUNTERS.split_at(7).0 };

const THIRD_RELEASE: Release =
    Release { commit: "57783fee", level: Level::SEARCH, counters: COUNTERS.split_at(10).0 };

const FOURTH_RELEASE: Release =
    Release { commit: "63266635", level: Level::BUDGETS, counters: COUNTERS };

const LAST_RELEASE: Release =
    Release { commit: "d8c64a0a", level: Level::RELEASED, counters: COUNTERS };

/// In the order of the releases that have brought their types.
const COUNTERS: &[Counter] = &[
    Counter::STRING,
    Counter { add: &["RPUSH", "KEY", "element"], read: &["LLEN", "KEY"] },
    Counter { add: &["HINCRBY", "KEY", "field", "1"], read: &["HGET", "KEY", "field"] },
    Counter { add: &["ZINCRBY", "KEY", "1", "member"], read: &["ZSCORE", "KEY", "member"] },
    Counter { add: &["EVAL", ADD_BY_UNION, "1", "KEY"], read: &["SCARD", "KEY"] },
    Counter { add: &["EVAL", ADD_EXPIRING_FIELD, "1", "KEY"], read: &["HLEN", "KEY"] },
    Counter { add: &["EVAL", ADD_PENDING_ENTRY, "1", "KEY"], read: &["XLEN", "KEY"] },
    Counter { add: &["EVAL", ADD_IN_DOCUMENT, "1", "KEY"], read: &["JSON.GET", "KEY", ".o.n"] },
    Counter { add: &["EVAL", ADD_TO_SKETCHES, "1", "KEY"], read: &["BF.CARD", "KEY"] },
    Counter { add: &["EVAL", ADD_IN_BOTH_GROUPS, "1", "KEY"], read: &["GET", "KEY"] },
    Counter { add: &["EVAL", ADD_SAMPLE, "1", "KEY"], read: &["EVAL", LAST_SAMPLE, "1", "KEY"] },
    Counter { add: &["EVAL", ADD_SUGGESTION, "1", "KEY"], read: &["FT.SUGLEN", "KEY"] },
];

const ADD_BY_UNION: &str = "
    local new = KEYS[1] .. ':new'
    redis.call('SADD', new, redis.call('SCARD', KEYS[1]))
    local count = redis.call('SUNIONSTORE', KEYS[1], KEYS[1], new)
    redis.call('DEL', new)
    return count";

const ADD_EXPIRING_FIELD: &str = "
    local count = redis.call('HLEN', KEYS[1])
    redis.call('HSETEX', KEYS[1], 'EX', 86400, 'FIELDS', 1, count, 'value')
    return redis.call('HLEN', KEYS[1])";

const ADD_PENDING_ENTRY: &str = "
    redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0, 'MKSTREAM')
    redis.call('XADD', KEYS[1], '*', 'field', 'value')
    redis.call('XREADGROUP', 'GROUP', 'group', 'consumer', 'STREAMS', KEYS[1], '>')
    return redis.call('XPENDING', KEYS[1], 'group')[1]";

const ADD_IN_DOCUMENT: &str = r#"
    redis.call('JSON.SET', KEYS[1], '$', '{"n":0,"o":{"n":0}}', 'NX')
    redis.call('JSON.NUMINCRBY', KEYS[1], '$..n', 1)
    return redis.call('JSON.GET', KEYS[1], '.n')"#;

const ADD_TO_SKETCHES: &str = "
    local key, count = KEYS[1], redis.call('BF.CARD', KEYS[1])
    if count == 0 then
        redis.call('BF.RESERVE', key, '1e-12', 100)
        redis.call('CMS.INITBYDIM', key .. ':counts', 8, 2)
        redis.call('TOPK.RESERVE', key .. ':top', 3)
        redis.call('TDIGEST.CREATE', key .. ':digest')
    end
    redis.call('BF.ADD', key, count)
    redis.call('CF.ADD', key .. ':cuckoo', count)
    redis.call('TOPK.ADD', key .. ':top', count)
    redis.call('TDIGEST.ADD', key .. ':digest', count)
    return redis.call('CMS.INCRBY', key .. ':counts', 'item', 1)[1]";

/// The slot of `a` is in the upper half, that of `b` in the lower one.
const ADD_IN_BOTH_GROUPS: &str = "
    local count = redis.call('INCR', KEYS[1])
    assert(redis.call('INCR', '{a}' .. KEYS[1]) == count)
    return redis.call('INCR', '{b}' .. KEYS[1])";

const ADD_SAMPLE: &str = "
    local last = redis.pcall('TS.GET', KEYS[1])[1] or 0
    return redis.call('TS.INCRBY', KEYS[1], 0.1, 'TIMESTAMP', last + 1)";

const LAST_SAMPLE: &str = "return redis.pcall('TS.GET', KEYS[1])[1] or 0";

const ADD_SUGGESTION: &str =
    "return redis.call('FT.SUGADD', KEYS[1], redis.call('FT.SUGLEN', KEYS[1]), 1)";

impl Release {
    fn program(&self) -> Option<PathBuf> {
        released_program::of(self.commit)
    }

    /// The flag that holds a cluster at its level, so that there is a way back.
    fn hold(&self) -> String {
        format!("--feature-level={}", self.level)
    }

    /// Replaces the program of one node after the other. The clients of all other nodes, also of
    /// those `beside` the cluster, see no error, and the new program has all their writes.
    fn replace_all(&self, cluster: &mut Cluster, beside: &[Node], program: &Path, flags: &[&str]) {
        // Just after its start, a node of 0.2.0 refuses the first call of another group's script.
        let is_refusal = |error: &str| error.starts_with("LOADING ") && error.contains(" script: ");
        let may_refuse = program != binary() && self.level <= THIRD_RELEASE.level;
        let is_retried: fn(&str) -> bool = if may_refuse { is_refusal } else { |_| false };
        for at in 0..cluster.nodes.len() {
            let others = cluster.nodes.iter().filter(|node| node.port != cluster.nodes[at].port);
            let load: Vec<Counting> = others
                .chain(beside)
                .map(|node| Counting::retrying(node, 2, self.counters, is_retried))
                .collect();
            take_snapshot(&cluster.nodes[at]);
            cluster.nodes[at].stop();
            start(&mut cluster.nodes[at], program, flags);
            cluster.wait_until_ready();
            if self.level >= Level::SEARCH {
                let other =
                    beside.first().unwrap_or(&cluster.nodes[(at + 1) % cluster.nodes.len()]);
                // A group without slots writes a checkpoint only after the changes that follow.
                let before = cluster.nodes[at].resp().info("mark_digest");
                check_metadata(&cluster.nodes[at], other);
                check_metadata(other, &cluster.nodes[at]);
                check_digests(cluster, &before);
            }
            load.into_iter().for_each(|counting| counting.finish(&cluster.nodes[at]));
        }
    }
}

/// Changes an index, a user and an eviction policy at one node. The other node must get all three.
fn check_metadata(writer: &Node, reader: &Node) {
    let (writer, reader) = (&mut writer.resp(), &mut reader.resp());
    let round = ask(writer, "INCR round").number().unwrap();
    let name = format!("round-{round}-");
    let policy = if round.is_multiple_of(2) { "allkeys-lru" } else { "volatile-lfu" };
    let [near, far] = [LOWER, UPPER].map(|slots| key_in(slots, &name));
    for change in [
        format!("JSON.MSET {near} $ [1,\"x\"] {far} $ [2,\"y\"]"),
        format!("FT.CREATE {name} ON JSON PREFIX 1 {name} SCHEMA $[0] AS n NUMERIC $[1] AS t TAG"),
        format!("ACL SETUSER {name} on"),
        format!("CONFIG SET maxmemory-policy 5:{policy}"),
    ] {
        assert_eq!(ask(writer, &change), *"OK", "{change}");
    }
    // Groups send each other their parts of each kind of reply in another form.
    let mut query =
        |command, rest| words(&ask(reader, format!("{command} {name} {rest}").trim_end()));
    assert_eq!(query("FT.SEARCH", "* SORTBY n RETURN 1 t"), format!("2 {near} t x {far} t y"));
    assert_eq!(query("FT.AGGREGATE", "* GROUPBY 0 REDUCE SUM 1 @n AS sum"), "1 sum 3");
    assert_eq!(query("FT.TAGVALS", "t"), "x y");
    assert!(query("FT.INFO", "").contains(" num_docs 2 "));
    let create = format!("FT.CREATE dropped ON JSON PREFIX 1 {name} SCHEMA $[0] AS n NUMERIC");
    assert_eq!(ask(writer, &create), *"OK");
    assert_eq!(ask(reader, "FT.DROPINDEX dropped DD"), *"OK");
    assert_eq!(ask(writer, &format!("EXISTS {near} {far}")), Reply::Integer(0));
    ask(reader, "SELECT 5");
    eventually("the user and the policy have arrived", SOON, || {
        let has_user = ask(reader, "ACL USERS").items().iter().any(|user| *user == *name);
        (has_user && reader.info("maxmemory_policy") == policy).then_some(())
    });
}

/// The values in a reply, separated by blanks.
fn words(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Reply::Integer(number) => number.to_string(),
        Reply::Nil => "nil".into(),
        other => other.text(),
    }
}

/// Waits until old and new programs have the same state at a checkpoint, other than `before`.
fn check_digests(cluster: &Cluster, before: &str) {
    let mut clients: Vec<Resp> = cluster.nodes.iter().map(Node::resp).collect();
    eventually("all members have the same new digest", SOON, || {
        let digests: Vec<_> = clients.iter_mut().map(|it| it.info("mark_digest")).collect();
        digests.iter().all(|digest| *digest == digests[0] && *digest != before).then_some(())
    });
}

/// Has a node write a snapshot, so that its next program reads both a snapshot and a log.
fn take_snapshot(node: &Node) {
    let mut client = node.resp();
    let is_written = || matches!(client.call(&["BACKUP"]).unwrap(), Reply::Array(_)).then_some(());
    eventually("the snapshot is written", SOON, is_written);
}

/// The command that starts a node with this program.
fn command(node: &Node, program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(node.command().get_args());
    command
}

fn start(node: &mut Node, program: &Path, flags: &[&str]) {
    let mut command = command(node, program);
    command.args(flags);
    node.start_by(command);
}

#[track_caller]
fn wait_for_level(cluster: &Cluster, level: Level) {
    for mut client in cluster.nodes.iter().map(Node::resp) {
        let is_reached = || (client.info("feature_level") == level.to_string()).then_some(());
        eventually(&format!("the level is {level}"), SOON, is_reached);
    }
}

/// Upgrades a cluster while its level is held, goes back, and upgrades it for good. `check` gets a
/// client of the new program, and the level, after both upgrades.
fn upgrade_and_go_back(release: &Release, check: fn(&mut Resp, Level)) {
    let Some(old) = release.program() else { return };
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| start(node, &old, &[]));
    cluster.wait_until_ready();
    wait_for_level(&cluster, release.level);

    release.replace_all(&mut cluster, &[], binary(), &[&release.hold()]);
    let mut client = cluster.nodes[1].resp();
    assert_eq!(
        (client.info("feature_level"), client.info("feature_level_known")),
        (release.level.to_string(), Level::NEWEST.to_string())
    );
    check(&mut client, release.level);
    release.replace_all(&mut cluster, &[], &old, &[]);

    release.replace_all(&mut cluster, &[], binary(), &[]);
    wait_for_level(&cluster, Level::NEWEST);
    let node = &mut cluster.nodes[0];
    check(&mut node.resp(), Level::NEWEST);
    Counting::start(node, 2, COUNTERS).finish(node);
    let marked = || {
        let identity = std::fs::read_to_string(node.dir.join("identity")).unwrap();
        identity.starts_with(&format!("format = {}\n", Level::NEWEST.0 + 1)).then_some(())
    };
    eventually("the directory says so", SOON, marked);
    node.stop();
    let (code, errors) = run_to_end(command(node, &old), SOON);
    assert_eq!(code, Some(65), "{errors}");
    assert!(errors.contains("upgrade it"), "{errors}");
}

/// A held cluster has the old result where a later level changes one: all nodes compute the same.
fn check_width_of_floats(client: &mut Resp, level: Level) {
    client.set("float", "1e308");
    let reply = client.call(&["INCRBYFLOAT", "float", "1e308"]).unwrap();
    if level < Level::SECOND_RELEASE {
        assert!(reply.error().is_some_and(|text| text.contains("Infinity")), "{reply:?}");
    } else {
        assert!(reply.error().is_none(), "{reply:?}");
    }
}

/// A held cluster refuses an index. Later one finds the hashes that the old program has stored.
fn check_search(client: &mut Resp, level: Level) {
    client.call(&["HSET", &format!("doc:{level}"), "n", "1"]).unwrap();
    let created = ask(client, "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC");
    if level < Level::SEARCH {
        assert!(created.error().is_some_and(|text| text.contains("are upgraded")), "{created:?}");
        assert_eq!(ask(client, "FT._LIST"), Reply::Array(Vec::new()));
    } else {
        assert!(created.is_ok(), "{created:?}");
        assert_eq!(ask(client, "FT.SEARCH docs @n:[1,1] LIMIT 0 0").items(), [Reply::Integer(2)]);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_cluster_of_the_first_release_is_upgraded_node_by_node_and_back() {
    upgrade_and_go_back(&FIRST_RELEASE, check_width_of_floats);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_cluster_of_the_second_release_is_upgraded_node_by_node_and_back() {
    upgrade_and_go_back(&SECOND_RELEASE, |client, level| {
        check_width_of_floats(client, level);
        check_search(client, level);
    });
}

#[test]
#[ignore = "long: .ci/release"]
fn a_cluster_of_the_third_release_is_upgraded_node_by_node_and_back() {
    upgrade_and_go_back(&THIRD_RELEASE, check_width_of_floats);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_cluster_of_the_fourth_release_is_upgraded_node_by_node_and_back() {
    upgrade_and_go_back(&FOURTH_RELEASE, check_width_of_floats);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_cluster_of_the_last_release_is_upgraded_node_by_node_and_back() {
    upgrade_and_go_back(&LAST_RELEASE, check_width_of_floats);
}

/// The value of a key of [`write_long_values`].
fn long_value(number: usize) -> String {
    format!("{number:x<20000}")
}

fn write_long_values(node: &Node, numbers: Range<usize>) {
    let mut client = node.resp();
    numbers.for_each(|number| client.set(&format!("k{number}"), &long_value(number)));
}

/// Kills all nodes, starts them with this program, and reads `count` long values from each.
#[track_caller]
fn restart_all(cluster: &mut Cluster, program: &Path, flags: &[&str], count: usize) {
    for node in &mut cluster.nodes {
        if node.runs() {
            node.kill();
        }
    }
    cluster.nodes.iter_mut().for_each(|node| start(node, program, flags));
    cluster.wait_until_ready();
    for mut client in cluster.nodes.iter().map(Node::resp) {
        for number in 0..count {
            assert!(client.get(&format!("k{number}")) == Some(long_value(number)), "k{number}");
        }
    }
}

fn has_key_files(node: &Node) -> bool {
    let mut files = std::fs::read_dir(&node.dir).unwrap();
    files.any(|file| file.unwrap().file_name().to_string_lossy().ends_with(".keys"))
}

#[test]
#[ignore = "long: .ci/release"]
fn the_third_release_opens_a_retained_log_and_its_large_snapshot_is_converted() {
    let Some(old) = THIRD_RELEASE.program() else { return };
    let _shared = shared();
    let small = ["--snapshot-log=256kb", "--segment-size=256kb"];
    let mut cluster = Cluster::new(3, &small);
    restart_all(&mut cluster, &old, &[], 0);
    wait_for_level(&cluster, THIRD_RELEASE.level);
    write_long_values(&cluster.nodes[2], 0..400);

    restart_all(&mut cluster, binary(), &[&THIRD_RELEASE.hold()], 400);
    cluster.nodes[0].kill();
    write_long_values(&cluster.nodes[2], 400..500);
    for node in &cluster.nodes[1..] {
        eventually("the log is retained for the absent member", SOON, || {
            take_snapshot(node);
            (node.resp().info("retained_log_bytes").parse::<u64>().unwrap() > 1 << 20).then_some(())
        });
        assert!(!has_key_files(node));
    }
    restart_all(&mut cluster, &old, &[], 500);
    cluster.nodes.iter().for_each(take_snapshot);

    restart_all(&mut cluster, binary(), &[], 500);
    wait_for_level(&cluster, Level::NEWEST);
    for node in &cluster.nodes {
        eventually("the snapshot is converted", SOON, || {
            take_snapshot(node);
            // This write follows the snapshot's record in the log.
            node.resp().set("synced", "yes");
            has_key_files(node).then_some(())
        });
    }
    restart_all(&mut cluster, binary(), &[], 500);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_fourth_release_and_this_program_share_value_files_and_an_archive() {
    share_value_files_and_an_archive(&FOURTH_RELEASE);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_last_release_and_this_program_share_value_files_and_an_archive() {
    share_value_files_and_an_archive(&LAST_RELEASE);
}

fn share_value_files_and_an_archive(release: &Release) {
    let Some(old) = release.program() else { return };
    let (_busy, archive) = (busy(), tempfile::tempdir().unwrap());
    let archive_flag = format!("--archive={}", archive.path().display());
    let mut cluster = Cluster::new(3, &["--maxmemory=64mb", "--maxdisk=1gb", &archive_flag]);
    let hold = release.hold();
    let programs: [(&Path, &[&str]); 4] =
        [(&old, &[]), (binary(), &[&hold]), (&old, &[]), (binary(), &[])];
    for (round, (program, flags)) in programs.into_iter().enumerate() {
        let written = round * 250;
        restart_all(&mut cluster, program, flags, written);
        let leader = &cluster.nodes[2];
        write_long_values(leader, written..written + 250);
        cluster.nodes.iter().for_each(take_snapshot);
        assert!(cluster.nodes.iter().all(has_key_files));
        let index = leader.info_number("raft_commit_index");
        let is_archived = || (leader.info_number("archive_last_index") >= index).then_some(());
        eventually("the archive has the writes", SOON, is_archived);

        let mut verify = Command::new(program);
        verify.args(["archive", "verify"]).arg(archive.path());
        let (code, errors) = run_to_end(verify, SOON);
        assert_eq!(code, Some(0), "round {round}: {errors}");
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn an_upgraded_node_requires_the_password_unless_it_is_waived() {
    let Some(old) = FOURTH_RELEASE.program() else { return };
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    restart_all(&mut cluster, &old, &["--acl-user=default on nopass ~* &* +@all"], 0);
    // The old program serves these clients, which have no password.
    restart_all(&mut cluster, &old, &["--requirepass=secret"], 0);
    let upgrade = |node: &mut Node| {
        node.stop();
        start(node, binary(), &["--requirepass=secret"]);
        node.wait_until_ready();
        ask(&mut node.resp(), "PING")
    };
    let reply = upgrade(&mut cluster.nodes[0]);
    assert!(reply.error().is_some_and(|text| text.starts_with("NOAUTH")), "{reply:?}");

    // The manual's command for the old program, with the digest of `secret`.
    let digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    let waive = format!("ACL SETUSER default (&waives-requirepass:{digest})");
    assert!(ask(&mut cluster.nodes[2].resp(), &waive).is_ok());
    assert_eq!(upgrade(&mut cluster.nodes[1]), *"PONG");

    // The old leader also takes the waiver of an upgraded node.
    assert!(ask(&mut cluster.nodes[1].resp(), "ACL SETUSER default nopass").is_ok());
    assert_eq!(upgrade(&mut cluster.nodes[2]), *"PONG");
    wait_for_level(&cluster, Level::NEWEST);
    assert!(cluster.nodes.iter().all(|node| node.resp().info("requirepass_waived") == "yes"));
}

#[test]
#[ignore = "long: .ci/release"]
fn two_groups_of_the_second_release_serve_each_other_while_they_are_upgraded() {
    upgrade_two_groups(&SECOND_RELEASE);
}

#[test]
#[ignore = "long: .ci/release"]
fn two_groups_of_the_third_release_serve_each_other_while_they_are_upgraded() {
    upgrade_two_groups(&THIRD_RELEASE);
}

#[test]
#[ignore = "long: .ci/release"]
fn two_groups_of_the_fourth_release_serve_each_other_while_they_are_upgraded() {
    upgrade_two_groups(&FOURTH_RELEASE);
}

#[test]
#[ignore = "long: .ci/release"]
fn two_groups_of_the_last_release_serve_each_other_while_they_are_upgraded() {
    upgrade_two_groups(&LAST_RELEASE);
}

/// The release sends compounds, and proposes transactions on whose SELECT later entries rely.
#[test]
#[ignore = "long: .ci/release"]
fn the_fourth_release_and_this_program_serve_each_others_pipelines() {
    serve_each_others_pipelines(&FOURTH_RELEASE);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_last_release_and_this_program_serve_each_others_pipelines() {
    serve_each_others_pipelines(&LAST_RELEASE);
}

fn serve_each_others_pipelines(release: &Release) {
    let Some(old) = release.program() else { return };
    let _shared = shared();
    let hold = release.hold();
    let single = Cluster::start(1, &[&hold]);
    let mut groups = Groups::new([2, 1], &[&hold]);
    start(&mut groups.first.nodes[0], &old, &[]);
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    for (node, seeds) in groups.nodes().zip([0..40, 40..60, 60..80]) {
        pipelines::compare(&single.nodes[0], node, seeds);
    }
}

/// Makes a backup at each group with the tool of this program, which verifies the file.
fn check_backups(groups: &Groups, program: &Path) {
    for node in [groups.node(1), groups.node(2)] {
        let mut backup = Command::new(program);
        backup.args(["backup", "--node", &node.port.to_string()]);
        backup.arg(groups.first.scratch.path().join("backup"));
        let (code, errors) = run_to_end(backup, SOON);
        assert!(code == Some(0) && errors.contains("of 2 groups"), "{errors}");
    }
}

/// Upgrades the second group, then the first one with a way back and for good.
fn upgrade_two_groups(release: &Release) {
    let Some(old) = release.program() else { return };
    let _busy = busy();
    let mut groups = Groups::new([3, 3], &[]);
    let nodes = groups.first.nodes.iter_mut().chain(&mut groups.second.nodes);
    nodes.for_each(|node| start(node, &old, &[]));
    groups.wait_until_ready();
    wait_for_level(&groups.first, release.level);
    wait_for_level(&groups.second, release.level);
    groups.move_slots(UPPER, 2);
    let move_under_load = |groups: &Groups, slots, to| {
        let load = [1, 2].map(|group| Counting::start(groups.node(group), 2, release.counters));
        groups.move_slots(slots, to);
        load.into_iter().for_each(|counting| counting.finish(groups.node(to)));
    };

    // Group 2 reaches the new level, while group 1 still has the old program.
    release.replace_all(&mut groups.second, &groups.first.nodes[..1], binary(), &[]);
    wait_for_level(&groups.second, Level::NEWEST);
    if release.level >= Level::TRANSACTIONS {
        check_backups(&groups, &old);
        check_backups(&groups, binary());
    }
    let beside = &groups.second.nodes[..1];
    release.replace_all(&mut groups.first, beside, binary(), &[&release.hold()]);
    // The old program must be able to read all that group 2 has had group 1 write meanwhile.
    release.replace_all(&mut groups.first, beside, &old, &[]);
    move_under_load(&groups, LOWER, 2);

    release.replace_all(&mut groups.first, &groups.second.nodes[..1], binary(), &[]);
    wait_for_level(&groups.first, Level::NEWEST);
    move_under_load(&groups, UPPER, 1);
}
