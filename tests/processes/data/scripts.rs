//! Scripts through real nodes: busy keys, failovers, bounds, messages and caches.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::scope;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, busy, eventually, shared};

/// INCR by a read and a write, on a key that the call does not name.
const INCREMENT: &str =
    "local sum = (redis.call('get', 'sum') or 0) + 1 redis.call('set', 'sum', sum) return sum";

const ENDLESS: &str = "redis.call('set', 'begun', 1) while true do pcall(pcall, error) end";

fn call(client: &mut Resp, words: &[&str]) -> Reply {
    client.call(words).expect("the node answers")
}

fn load(client: &mut Resp, script: &str) -> String {
    let Reply::Bulk(sha) = call(client, &["SCRIPT", "LOAD", script]) else { panic!("no SHA-1") };
    String::from_utf8(sha).unwrap()
}

#[track_caller]
fn assert_fails(reply: &Reply, words: &str) {
    assert!(reply.error().is_some_and(|error| error.contains(words)), "{reply:?}");
}

/// Scripts at two nodes and plain commands increment one key while the leader is killed and comes
/// back. Every client gets its turn, no error, and a sum that no other one gets.
#[test]
fn scripts_on_a_busy_key_are_done_once_while_the_leader_is_killed() {
    const CLIENTS: usize = 9;
    let _busy = busy();
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let sha = load(&mut cluster.nodes[2].resp(), INCREMENT);
    let ports = [cluster.nodes[0].port, cluster.nodes[1].port];
    let (counts, is_over) = ([const { AtomicU64::new(0) }; CLIENTS], AtomicBool::new(false));
    let all_go_on = || {
        let before = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        let is_ahead = |at: usize| counts[at].load(Ordering::Relaxed) >= before[at] + 20;
        eventually("all clients go on", SOON, || (0..CLIENTS).all(is_ahead).then_some(()));
    };
    let mut sums: Vec<u64> = scope(|scope| {
        let work = |number: usize| {
            let (mut client, mut sums) = (Resp::connect(ports[number % 2]).unwrap(), Vec::new());
            let words = if number < 3 { vec!["INCR", "sum"] } else { vec!["EVALSHA", &sha, "0"] };
            while !is_over.load(Ordering::Relaxed) {
                let reply = call(&mut client, &words);
                sums.push(reply.number().unwrap_or_else(|| panic!("{reply:?}")));
                counts[number].fetch_add(1, Ordering::Relaxed);
            }
            sums
        };
        let clients: Vec<_> =
            (0..CLIENTS).map(|number| scope.spawn(move || work(number))).collect();
        let ends = EndsClients(&is_over);
        all_go_on();
        let mut follower = cluster.nodes[0].resp();
        let delegates = || (follower.info("scripts_delegated") != "0").then_some(());
        eventually("the leader runs a follower's scripts", SOON, delegates);
        cluster.nodes[2].kill();
        all_go_on();
        cluster.nodes[2].start();
        cluster.wait_until_led_by(cluster.nodes[2].port);
        all_go_on();
        drop(ends);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    sums.sort_unstable();
    assert!(sums.iter().copied().eq(1..=sums.len() as u64), "a sum is missing or came twice");
    // The node that was started again knows the script.
    cluster.nodes[2].wait_until_ready();
    let last = call(&mut cluster.nodes[2].resp(), &["EVALSHA", &sha, "0"]);
    assert_eq!(last.number(), Some(sums.len() as u64 + 1));
}

/// The child of a process, with its processor time in ticks.
#[cfg(target_os = "linux")]
fn child_of(process: u32) -> Option<(i32, u32)> {
    std::fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        let field = |at: usize| stat.rsplit(") ").next()?.split(' ').nth(at)?.parse::<u32>().ok();
        let id: i32 = entry.file_name().to_str()?.parse().ok()?;
        (field(1)? == process).then_some((id, field(11)? + field(12)?))
    })
}

/// The test acts as the OOM killer: the leader never answers a call, and the process that runs
/// this call next is killed.
#[test]
#[cfg(target_os = "linux")]
fn a_script_that_may_have_killed_the_leader_cannot_kill_its_own_node() {
    use rustix::process::{Pid, Signal, kill_process};

    use crate::common::cluster::patient_client;

    const SCRIPT: &str = "redis.call('incr', KEYS[1]) local own = redis.call('incr', 'own') \
        while ARGV[1] do end return own";
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--request-timeout", "60000"]);
    cluster.wait_until_ready();
    let (mut client, follower) = (patient_client(&cluster.nodes[0]), cluster.nodes[0].pid());
    let harmless = vec!["EVAL", SCRIPT, "1", "sum"];
    let calls = [harmless.clone(), [&harmless[..], &["fatal"]].concat(), harmless.clone()];
    // On a loaded machine the key may not be busy any more. Then the call meets its time limit.
    eventually("a child runs the fatal call", 4 * SOON, || {
        let leader = cluster.nodes[2].port;
        cluster.wait_until_led_by(leader);
        let done = beside_rivals(&[leader; 3], [&["PING"], &["INCR", "sum"]], || {
            let mut client = cluster.nodes[0].resp();
            let before = client.info("scripts_delegated");
            eventually("the leader runs the script", SOON, || {
                let done = call(&mut client, &harmless).number();
                done.filter(|_| client.info("scripts_delegated") != before)
            })
        });
        cluster.nodes[2].signal(Signal::STOP);
        let replies = scope(|scope| {
            let caller = scope.spawn(|| client.pipeline(&calls).unwrap());
            eventually("the calls end", 2 * SOON, || {
                if let Some((child, 30..)) = child_of(follower) {
                    // It may have ended meanwhile.
                    let _ = kill_process(Pid::from_raw(child).unwrap(), Signal::KILL);
                }
                caller.is_finished().then_some(())
            });
            caller.join().unwrap()
        });
        cluster.nodes[2].kill();
        cluster.nodes[2].start();
        assert_eq!([replies[0].number(), replies[2].number()], [Some(done + 1), Some(done + 2)]);
        replies[1].error().unwrap().contains("has crashed its interpreter").then_some(())
    });
    eventually("the idle child ends", SOON, || child_of(follower).is_none().then_some(()));
}

/// Ends the clients of a test, also if it fails.
struct EndsClients<'a>(&'a AtomicBool);

impl Drop for EndsClients<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_script_beyond_its_bounds_has_no_effect_and_holds_up_no_command() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let mut cluster = Cluster::start(1, &["--io", io]);
        cluster.wait_until_ready();
        let (mut own, mut other) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
        assert!(call(&mut own, &["CONFIG", "SET", "script-time-limit", "600000"]).is_ok());
        // The scripts before and behind it in its pipeline are done.
        for script in [INCREMENT, ENDLESS, INCREMENT] {
            other.send(&["EVAL", script, "0"]).unwrap();
        }
        let mut ended = Vec::new();
        scope(|scope| {
            let reader = scope.spawn(|| ended.extend([(); 3].map(|()| other.receive().unwrap())));
            eventually("the script is killed", SOON, || {
                own.set("k", "v");
                // The first call of a kill may meet another script, which is then the one to end.
                call(&mut own, &["SCRIPT", "KILL"]);
                reader.is_finished().then_some(())
            });
        });
        assert_fails(&ended[1], "killed by user");
        let done = ended.iter().filter(|reply| reply.error().is_none()).count();
        assert_eq!(call(&mut own, &["GET", "sum"]).number(), Some(done as u64), "{ended:?}");
        assert_fails(&call(&mut own, &["SCRIPT", "KILL"]), "NOTBUSY");

        assert!(call(&mut own, &["CONFIG", "SET", "maxmemory", "500mb"]).is_ok());
        let greedy = "redis.call('set', 'begun', 1) return #string.rep('x', 2^28)";
        assert_fails(&call(&mut own, &["EVAL", greedy, "0"]), "128 MB of memory");
        // The replies of a pipeline need not fit the bound together.
        let long = vec!["EVAL", "return string.rep('x', 3e6)", "0"];
        let replies = own.pipeline(&vec![long; if io == "poll" { 50 } else { 2 }]).unwrap();
        assert!(
            replies.iter().all(|it| matches!(it, Reply::Bulk(text) if text.len() == 3_000_000))
        );
        assert!(call(&mut own, &["CONFIG", "SET", "script-time-limit", "50"]).is_ok());
        assert_fails(&call(&mut own, &["EVAL", ENDLESS, "0"]), "more than 50 ms");
        assert_eq!(own.get("begun"), None);

        // A script does not keep its node from stopping.
        assert!(call(&mut own, &["CONFIG", "SET", "script-time-limit", "600000"]).is_ok());
        other.send(&["EVAL", ENDLESS, "0"]).unwrap();
        cluster.nodes[0].stop();
    }
}

#[test]
fn the_effects_of_a_script_reach_listeners_waiting_clients_and_caches_at_other_nodes() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let [mut own, mut listener, mut worker] = [0, 1, 2].map(|at| cluster.nodes[at].resp());
    let mut cache = cluster.nodes[1].resp();
    let id = call(&mut listener, &["CLIENT", "ID"]).number().unwrap().to_string();
    for channel in ["news", "__redis__:invalidate"] {
        call(&mut listener, &["SUBSCRIBE", channel]);
    }
    assert!(call(&mut cache, &["CLIENT", "TRACKING", "ON", "REDIRECT", &id]).is_ok());
    assert_eq!(
        call(&mut cache, &["EVAL_RO", "return redis.call('llen', 'jobs')", "0"]).number(),
        Some(0)
    );
    worker.send(&["BLPOP", "jobs", "0"]).unwrap();
    let script = "redis.call('rpush', 'jobs', 'a') redis.call('publish', 'news', 'more')";
    assert_eq!(call(&mut own, &["EVAL", script, "0"]), Reply::Nil);
    let last = |reply: Reply| match reply {
        Reply::Array(mut items) => items.pop().unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(last(worker.receive().unwrap()), *"a");
    assert_eq!(last(last(listener.receive().unwrap())), *"jobs");
    assert_eq!(last(listener.receive().unwrap()), *"more");

    // An eventual session's script sees the session's own writes, which the log may still lack.
    assert!(call(&mut own, &["CONSISTENCY", "eventual"]).is_ok());
    for sum in (0..200).step_by(10) {
        own.set("sum", &sum.to_string());
        assert_eq!(call(&mut own, &["EVAL", INCREMENT, "0"]).number(), Some(sum + 1));
    }
}

#[test]
fn a_script_returns_a_list_of_40_mb_and_has_more_memory_at_a_larger_node() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "500mb"]);
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    assert!(call(&mut client, &["CONFIG", "SET", "script-time-limit", "600000"]).is_ok());
    let fill = "for n = 1, 4000 do redis.call('rpush', 'l', n .. ('x'):rep(1e4)) end";
    assert_eq!(call(&mut client, &["EVAL", fill, "0"]), Reply::Nil);
    let list = call(&mut client, &["EVAL", "return redis.call('lrange', 'l', 0, -1)", "0"]);
    assert_eq!(list.error(), None);
    assert!(list == call(&mut client, &["LRANGE", "l", "0", "-1"]));

    let mut repeat = |maxmemory, bytes| {
        assert!(call(&mut client, &["CONFIG", "SET", "maxmemory", maxmemory]).is_ok());
        call(&mut client, &["EVAL", "return #('x'):rep(ARGV[1])", "0", bytes])
    };
    assert_fails(&repeat("500mb", "140000000"), "128 MB of memory");
    assert_eq!(repeat("1gb", "140000000").number(), Some(140_000_000));
    assert_fails(&repeat("1gb", "300000000"), "256 MB of memory");
    assert_fails(&repeat("0", "600000000"), "512 MB of memory");
}

/// Counts the fields of a hash, computes for longer than a plain claim lasts, and stores the count.
const SLOW_COUNT: &str = "local count = redis.call('hlen', 'h') .. redis.call('strlen', 's') \
    local begun = os.clock() while os.clock() - begun < 0.15 do end \
    if ARGV[1] then redis.call('set', 'count', count) end return count";

/// Calls `script` while a client of each port repeats the `rival` command, after its `greeting`.
fn beside_rivals<T>(ports: &[u16], [greeting, rival]: [&[&str]; 2], script: impl Fn() -> T) -> T {
    let (writes, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    scope(|scope| {
        let _ends = EndsClients(&is_over);
        for port in ports {
            scope.spawn(|| {
                let mut client = Resp::connect(*port).unwrap();
                assert_eq!(call(&mut client, greeting).error(), None);
                while !is_over.load(Ordering::Relaxed) {
                    assert_eq!(call(&mut client, rival).error(), None);
                    writes.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        eventually("rivals write", SOON, || (writes.load(Ordering::Relaxed) > 10).then_some(()));
        script()
    })
}

/// Increments a key of database 0. Returns a key of the client's database, the user's right to
/// another key, and a random number.
const WHO_AM_I: &str = "local own = redis.call('get', 'own') redis.call('select', 0) \
    redis.call('incr', 'sum') while ARGV[1] do end \
    return {own, redis.acl_check_cmd('get', 'secret') and 'yes' or 'no', math.random(1e9)}";

#[test]
fn a_script_that_the_leader_runs_keeps_its_user_and_database_and_can_be_killed() {
    let _busy = busy();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let (follower, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    cluster.wait_until_led_by(leader.port);
    beside_rivals(&[leader.port; 3], [&["PING"], &["INCR", "sum"]], || {
        let (mut admin, mut client) = (follower.resp(), follower.resp());
        assert!(ask(&mut admin, "ACL SETUSER app on nopass +@all ~own ~sum").is_ok());
        for line in ["AUTH app any", "SELECT 3", "SET own three"] {
            assert!(ask(&mut client, line).is_ok());
        }
        let delegate = |client: &mut Resp| {
            let before = client.info("scripts_delegated");
            eventually("the leader runs the script", SOON, || {
                let replies = client.pipeline(&vec![vec!["EVAL", WHO_AM_I, "0"]; 2]).unwrap();
                let items = replies[1].items();
                assert!(items[0] == *"three" && items[1] == *"no", "{replies:?}");
                assert_ne!(replies[0], replies[1]);
                (client.info("scripts_delegated") != before).then_some(())
            });
        };
        // The leader runs many of these twice, which must not give them the next call's numbers.
        (0..20).for_each(|_| delegate(&mut client));
        client.send(&["EVAL", WHO_AM_I, "0", "for ever"]).unwrap();
        scope(|scope| {
            let reader = scope.spawn(|| assert_fails(&client.receive().unwrap(), "killed by user"));
            // A kill may meet a run that ends at the busy key anyway.
            eventually("the script is killed", SOON, || {
                ask(&mut admin, "SCRIPT KILL");
                reader.is_finished().then_some(())
            });
        });

        // A slow script of the leader's own client holds up no follower.
        delegate(&mut client);
        let mut slow = leader.resp();
        assert!(ask(&mut slow, "CONFIG SET script-time-limit 600000").is_ok());
        slow.send(&["EVAL", ENDLESS, "0"]).unwrap();
        for _ in 0..10 {
            assert_eq!(call(&mut client, &["EVAL", WHO_AM_I, "0"]).error(), None);
        }
    });
}

#[test]
fn a_slow_script_gets_its_keys_from_writers_at_all_nodes() {
    let _busy = busy();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let ports = [0, 1, 2].map(|at| cluster.nodes[at].port);
    let is_served = |node: usize, mode: &str, words: &[&str]| {
        let mut client = cluster.nodes[node].resp();
        assert!(call(&mut client, &["CONSISTENCY", mode]).is_ok());
        let reply = call(&mut client, words);
        assert!(reply.number().is_some(), "{mode} {} at node {node}: {reply:?}", words[0]);
    };
    let writes = ["EVAL", SLOW_COUNT, "0", "write"];
    beside_rivals(&ports, [&["PING"], &["HINCRBY", "h", "f", "1"]], || {
        is_served(0, "strong", &writes);
        is_served(2, "strong", &writes);
        is_served(1, "strong", &["EVAL_RO", SLOW_COUNT, "0"]);
        is_served(1, "eventual", &["EVAL_RO", SLOW_COUNT, "0"]);
    });
    beside_rivals(&ports, [&["CONSISTENCY", "eventual"], &["SET", "s", "v"]], || {
        is_served(0, "strong", &writes);
    });
}

#[test]
fn a_slow_script_gets_a_hash_whose_fields_keep_expiring() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    assert!(call(&mut client, &["CONFIG", "SET", "script-time-limit", "600000"]).is_ok());
    // For a minute, several fields expire during each run.
    let fill = "for n = 1, 2000 do redis.call('hsetex', 'h', 'px', 30 * n, 'fields', 1, n, 1) end";
    assert_eq!(call(&mut client, &["EVAL", fill, "0"]), Reply::Nil);
    let count = call(&mut client, &["EVAL", SLOW_COUNT, "0", "write"]);
    assert!(count.number().is_some_and(|count| count > 0), "{count:?}");
    assert_eq!(call(&mut client, &["GET", "count"]), count);
}

#[test]
fn monitor_shows_the_commands_of_a_script_after_its_call() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let (mut client, mut monitor) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    assert!(call(&mut monitor, &["MONITOR"]).is_ok());
    let script = "redis.pcall('nothing') redis.call('select', 1) redis.call('set', 'k', ARGV[1])";
    let eval = |value| vec!["EVAL", script, "0", value];
    client.pipeline(&[eval("a"), eval("b"), vec!["MULTI"], eval("c"), vec!["EXEC"]]).unwrap();
    let mut next_line = || match monitor.receive().unwrap() {
        Reply::Simple(line) => line,
        other => panic!("{other:?}"),
    };
    for value in ["a", "b", "c"] {
        if value == "c" {
            assert!(next_line().ends_with(r#"] "MULTI""#));
        }
        assert!(next_line().ends_with(&format!(r#"] "EVAL" "{script}" "0" "{value}""#)));
        assert!(next_line().ends_with(r#" [1 lua] "select" "1""#));
        assert!(next_line().ends_with(&format!(r#" [1 lua] "set" "k" "{value}""#)));
    }
    assert!(next_line().ends_with(r#"] "EXEC""#));
}

#[test]
fn a_pause_of_writes_lets_scripts_with_no_writes_through() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let [mut client, mut writer] = [(); 2].map(|()| cluster.nodes[0].resp());
    let reads = "#!lua flags=no-writes\nreturn redis.call('exists', 'sum')";
    let library = "#!lua name=lib\nredis.register_function{function_name = 'zero', \
        flags = {'no-writes'}, callback = function() return 0 end}";
    assert_eq!(call(&mut client, &["FUNCTION", "LOAD", library]), *"lib");
    let sha = load(&mut client, reads).to_uppercase();
    assert!(call(&mut client, &["CLIENT", "PAUSE", "600000", "WRITE"]).is_ok());
    writer.send(&["EVAL", INCREMENT, "0"]).unwrap();
    for words in [["EVAL", reads, "0"], ["EVALSHA", &sha, "0"], ["FCALL", "zero", "0"]] {
        assert_eq!(call(&mut client, &words).number(), Some(0), "{words:?}");
    }
    let transaction = [vec!["MULTI"], vec!["GET", "sum"], vec!["EVAL", reads, "0"], vec!["EXEC"]];
    let replies = client.pipeline(&transaction).unwrap();
    assert_eq!(replies[3], Reply::Array(vec![Reply::Nil, Reply::Integer(0)]));
    assert!(call(&mut client, &["CLIENT", "UNPAUSE"]).is_ok());
    assert_eq!(writer.receive().unwrap().number(), Some(1));
}
