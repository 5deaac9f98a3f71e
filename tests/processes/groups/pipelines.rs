//! The commands and the messages of a pipeline keep their order, also across groups.

use super::{Side, ask, expect};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{long, pipelines, shared};

const REPEATS: usize = 20;

/// Sends a piece many times in one pipeline. Each PUBLISH must count the node's one subscriber.
fn repeat(client: &mut Resp, piece: &str) {
    let lines = [piece; REPEATS].join("; ");
    let requests: Vec<Vec<_>> = lines.split("; ").map(|it| it.split(' ').collect()).collect();
    for (request, reply) in requests.iter().zip(client.pipeline(&requests).unwrap()) {
        assert_eq!(reply.error(), None, "{request:?}");
        match request[..] {
            ["PUBLISH", _, "lone"] => assert_eq!(reply, Reply::Integer(1)),
            ["EXEC"] => assert_eq!(reply.items().last(), Some(&Reply::Integer(1))),
            _ => {}
        }
    }
}

fn messages(listener: &mut Resp, each: usize) -> Vec<String> {
    (0..each * REPEATS).map(|_| listener.receive().unwrap().items()[2].text()).collect()
}

/// Fails unless each `later` has an `earlier` of its own before it.
#[track_caller]
fn assert_follows(heard: &[String], earlier: &str, later: &str) {
    for end in 0..=heard.len() {
        let count = |text: &str| heard[..end].iter().filter(|it| *it == text).count();
        assert!(count(later) <= count(earlier), "{heard:?}");
    }
}

#[test]
fn no_script_and_no_notification_overtakes_a_message() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (own, foreign) = (side.own("k"), side.foreign("k"));
    let (client, listener) = (&mut side.node.resp(), &mut side.node.resp());
    let script = "EVAL return(redis.call('SET',KEYS[1],1)) 1";
    let piece = |write: &str, value: &str| {
        format!(
            "PUBLISH c lone; {write} {foreign}{value}; MULTI; {write} {own}{value}; \
             PUBLISH c queued; EXEC"
        )
    };
    ask(listener, "SUBSCRIBE c");
    repeat(client, &format!("MULTI; {script} {foreign}; PUBLISH c queued; EXEC; PUBLISH c lone"));
    assert_eq!(messages(listener, 2), ["queued", "lone"].repeat(REPEATS));
    repeat(client, &piece("SET", " 1"));
    assert_eq!(messages(listener, 2), ["lone", "queued"].repeat(REPEATS));
    repeat(client, &format!("PUBLISH c lone; EVAL redis.call('PUBLISH','c','script') 1 {foreign}"));
    assert_follows(&messages(listener, 2), "lone", "script");

    // This read waits for the `finish` of the transactions above, which would be notified.
    ask(client, &format!("GET {foreign}"));
    expect(client, "CONFIG SET notify-keyspace-events E$", "+OK");
    ask(listener, "SUBSCRIBE __keyevent@0__:set");
    for (write, value) in [("SET", " 1"), (script, "")] {
        repeat(client, &piece(write, value));
        let mut heard = messages(listener, 4);
        assert_follows(&heard, "lone", &foreign);
        heard.retain(|it| *it != foreign);
        assert_eq!(heard, ["lone", &own, "queued"].repeat(REPEATS));
    }
}

#[test]
fn random_pipelines_get_the_replies_of_one_node_that_gets_their_commands_one_by_one() {
    let _shared = shared();
    let count = if long() { 400 } else { 16 };
    let seeds = |nth: u64| nth * count..(nth + 1) * count;
    let reference = Cluster::start(1, &[]);
    let single = &reference.nodes[0];

    let one_group = Cluster::start(3, &[]);
    pipelines::compare(single, &one_group.nodes[0], seeds(0));
    drop(one_group);

    // The first node of each group is a follower.
    let groups = Groups::halved([2, 2], &[]);
    pipelines::compare(single, &groups.first.nodes[0], seeds(1));
    pipelines::compare(single, &groups.second.nodes[1], seeds(2));

    // With notifications, messages go through the log.
    let follower = &groups.second.nodes[0];
    expect(&mut follower.resp(), "CONFIG SET notify-keyspace-events EA", "+OK");
    pipelines::compare(single, follower, seeds(3));
}
