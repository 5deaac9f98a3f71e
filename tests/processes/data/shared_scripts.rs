//! The scripts of several users on one cluster: their turns, the bound on their texts, and what
//! one user can see of another's.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{SOON, busy, eventually, shared};

const ENDLESS: &str = "redis.call('incr', KEYS[1]) while true do end";

const LIBRARY: &str = "#!lua name=hog\n\
    redis.register_function('endless', function() while true do end end)";

/// Increments each key. With an argument it then computes for much longer than a turn.
const INCREMENT: &str = "local sum for _, key in ipairs(KEYS) do sum = redis.call('incr', key) end \
    local begun = os.clock() while ARGV[1] and os.clock() - begun < 0.2 do end return sum";

/// No endless script ends during a test.
const NO_TIME_LIMIT: &str = "--script-time-limit=600000";

/// A client of a user that may run all commands but the administrative ones.
fn client_of(node: &Node, user: &str) -> Resp {
    let mut client = node.resp();
    assert!(ask(&mut client, &format!("ACL SETUSER {user} on nopass ~* +@all -@admin")).is_ok());
    assert!(ask(&mut client, &format!("AUTH {user} any")).is_ok());
    client
}

/// Sends these requests on each of eight connections of a user, and awaits no reply.
fn flood(node: &Node, user: &str, requests: &[&[&str]]) -> Vec<Resp> {
    let mut clients: Vec<Resp> = (0..8).map(|_| client_of(node, user)).collect();
    for client in &mut clients {
        requests.iter().for_each(|words| client.send(words).unwrap());
    }
    clients
}

/// Checks that short and slow scripts on these keys are each done once.
#[track_caller]
fn assert_served(client: &mut Resp, keys: &[&str]) {
    client.call(&[&["DEL"][..], keys].concat()).unwrap();
    let count = keys.len().to_string();
    for sum in 1..=20 {
        let slow: &[&str] = if sum % 10 == 0 { &["slow"] } else { &[] };
        let words = [&["EVAL", INCREMENT, count.as_str()][..], keys, slow].concat();
        assert_eq!(client.call(&words).unwrap(), Reply::Integer(sum));
    }
}

#[test]
fn endless_scripts_hold_up_only_their_own_user() {
    let _busy = busy();
    let eval: &[&str] = &["EVAL", ENDLESS, "1", "begun"];
    let cases: [(&str, &[&[&str]]); 3] = [
        ("poll", &[eval]),
        ("poll", &[&["FCALL", "endless", "0"]]),
        ("threads", &[&["MULTI"], eval, &["EXEC"]]),
    ];
    for (io, requests) in cases {
        let mut cluster = Cluster::start(1, &["--io", io, NO_TIME_LIMIT]);
        cluster.wait_until_ready();
        let node = &cluster.nodes[0];
        assert_eq!(node.resp().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"hog");
        let _hogs = flood(node, "hog", requests);
        assert_served(&mut client_of(node, "app"), &["sum"]);
        assert_eq!(node.resp().get("begun"), None);
        // A long run does not keep its node from stopping.
        cluster.nodes[0].stop();
    }
}

#[test]
fn endless_scripts_for_other_groups_hold_up_only_their_own_user() {
    let _busy = busy();
    let groups = Groups::halved([1, 1], &[NO_TIME_LIMIT]);
    let [near, far] = [1, 2].map(|group| groups.key_of(group, "hog"));
    let _forwarded = flood(groups.node(1), "far", &[&["EVAL", ENDLESS, "1", &far]]);
    let _across = flood(groups.node(1), "across", &[&["EVAL", ENDLESS, "2", &near, &far]]);
    let [near, far] = [1, 2].map(|group| groups.key_of(group, "sum"));
    let app = &mut client_of(groups.node(1), "app");
    for keys in [&[&near[..]][..], &[&far], &[&near, &far]] {
        assert_served(app, keys);
    }
}

#[test]
fn a_user_kills_its_own_function_and_sees_no_arguments_of_another() {
    let _busy = busy();
    let cluster = Cluster::start(1, &[NO_TIME_LIMIT]);
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    assert_eq!(node.resp().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"hog");
    let app = &mut client_of(node, "app");
    let [_first, mut second] = ["first", "second"].map(|user| {
        let [mut caller, mut own] = [user; 2].map(|user| client_of(node, user));
        caller.send(&["FCALL", "endless", "0", user]).unwrap();
        let mut is_running = || {
            let stats = ask(&mut own, "FUNCTION STATS");
            matches!(&stats.items()[1], Reply::Array(it) if it[3].items().last().unwrap() == user)
        };
        eventually("the function runs", SOON, || is_running().then_some(()));
        // Once another user's script has ended, a running function has left the first interpreter.
        assert_served(app, &["sum"]);
        eventually("the function runs again", SOON, || is_running().then_some(()));
        caller
    });
    assert_eq!(ask(app, "FUNCTION STATS").items()[1].items()[3].items().len(), 2);
    assert!(ask(&mut client_of(node, "second"), "FUNCTION KILL").is_ok());
    assert!(second.receive().unwrap().error().is_some_and(|error| error.contains("killed")));
}

/// A script of 60 KB.
fn long_script(number: usize) -> String {
    format!("return {number} --{}", "x".repeat(60_000))
}

#[test]
fn the_bound_on_scripts_refuses_only_the_new_texts_of_a_user_that_has_loaded_much() {
    const BOUND: u64 = 2 << 20;
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--maxmemory-scripts=2mb"]);
    let hog = &mut client_of(groups.node(1), "hog");
    let mut load = |number| hog.call(&["SCRIPT", "LOAD", &long_script(number)]).unwrap();
    let replies: Vec<Reply> = (0..40).map(&mut load).collect();
    let (loaded, refused) = replies.split_at(30);
    let is_refusal = |reply: &Reply| reply.error().is_some_and(|it| it.starts_with("OOM the load"));
    assert!(refused.iter().all(is_refusal), "{refused:?}");
    assert_eq!(load(0), loaded[0]);
    let library = format!("{LIBRARY} --{}", "x".repeat(60_000));
    assert!(is_refusal(&hog.call(&["FUNCTION", "LOAD", &library]).unwrap()));
    assert_eq!(groups.node(1).resp().info("last_oom_seconds_ago"), "-1", "the node has memory");

    let keys = [1, 2].map(|group| groups.key_of(group, "key"));
    for (number, sha) in loaded.iter().enumerate() {
        let key = &keys[number % 2];
        let by_sha = hog.call(&["EVALSHA", &sha.text(), "1", key]).unwrap();
        let by_text = hog.call(&["EVAL", &long_script(100 + number), "1", key]).unwrap();
        assert_eq!([by_sha, by_text], [number, 100 + number].map(|it| Reply::Integer(it as i64)));
    }
    let app = &mut client_of(groups.node(1), "app");
    assert_eq!(app.call(&["SCRIPT", "LOAD", INCREMENT]).unwrap().error(), None);
    assert_eq!(app.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"hog");
    groups.nodes().for_each(|node| assert!(node.info_number("used_memory_scripts") <= BOUND));

    assert!(ask(hog, "SCRIPT FLUSH").is_ok());
    assert_eq!(hog.call(&["SCRIPT", "LOAD", &long_script(39)]).unwrap().error(), None);
}

#[test]
fn only_the_log_has_the_error_codes_of_scripts() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    for script in ["return {err = 'SECRET 1'}", "error({err = 'secret:2'})"] {
        assert!(client.call(&["EVAL", script, "0"]).unwrap().error().is_some());
    }
    client.set("text", "a");
    client.call(&["EVAL", "return redis.call('lpop', 'text')", "0"]).unwrap();
    let info = ask(&mut client_of(node, "app"), "INFO everything").text();
    assert!(!info.to_lowercase().contains("secret"), "{info}");
    assert!(info.contains("errorstat_ERR:count=2") && info.contains("errorstat_WRONGTYPE"));
    eventually("the log has the code", SOON, || node.log().contains("\"SECRET\"").then_some(()));
}
