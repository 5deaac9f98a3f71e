//! `nodesync migrate` copies users and indexes. It and `import` name all that stays behind.

use super::module_proxy::{self, SEARCH};
use super::sample::{assert_ends, empty_cluster, say};
use crate::common::client::ask;
use crate::common::shared;
use crate::compatibility::real_redis::{Program, Redis};

const AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

#[test]
fn users_keep_their_passwords_and_rights_and_replace_no_user() {
    let _shared = shared();
    for program in Program::all() {
        let (cluster, redis) = (empty_cluster(1, &[]), program.start(&AT_ONCE));
        let (node, source) = (&cluster.nodes[0], redis.port.number);
        let migrate = format!("migrate --node {} --from-redis 127.0.0.1:{source}", node.port);
        assert_ends(&migrate, 0, &["has no persistence"]);
        assert!(redis.resp().call(&["CONFIG", "SET", "save", "3600 1"]).unwrap().is_ok());
        let said = assert_ends(&migrate, 0, &[]);
        assert!(!said.contains("stays behind") && !said.contains("warning"), "{said}");
        say(
            &mut redis.resp(),
            "ACL SETUSER app on >secret ~app:* +@all -@dangerous -script|debug (%R~all:* +get), \
             ACL SETUSER default -keys, CONFIG SET notify-keyspace-events Ex, EVAL return 0",
        );
        assert!(ask(&mut redis.resp(), "SCRIPT DEBUG NO").is_ok());
        let named = [
            "NodeSync lacks SCRIPT DEBUG, which the source has executed 1 time",
            "stays behind: the user app",
            "stays behind: the user default",
            "stays behind: the setting notify-keyspace-events xE",
            "stays behind: the cached scripts",
            "--users copies users",
        ];
        assert_ends(&migrate, 0, &named);
        let copy = format!("{migrate} --users");
        for expected in [&["copied: the user app"][..], &[]] {
            let said = assert_ends(&copy, 0, &["stays behind: the user default"]);
            let lines: Vec<&str> = said.lines().filter(|it| it.contains("the user app")).collect();
            assert_eq!(lines, expected, "{said}");
            assert!(!said.contains("--users") && !said.contains("--indexes"), "{said}");
        }
        let app = &mut node.resp();
        say(app, "KEYS *, AUTH app secret, STRLEN app:1, GET all:1");
        for line in ["GET other", "STRLEN all:1", "KEYS *"] {
            assert!(ask(app, line).error().is_some_and(|it| it.starts_with("NOPERM")), "{line}");
        }
        redis.call("ACL SETUSER app resetpass >other");
        assert_ends(&copy, 1, &["not copied: the user app: the cluster has a different one"]);
        say(app, "AUTH app secret");
        say(&mut redis.resp(), "ACL DELUSER app");
        for line in [&migrate, &copy] {
            let said = assert_ends(line, 0, &["`ACL DELUSER app`"]);
            assert!(!said.contains("DELUSER default"), "{said}");
        }
        assert_eq!(ask(&mut node.resp(), "ACL USERS").items().len(), 2);
        redis.call("ACL SETUSER default -acl");
        assert_ends(&copy, 1, &["not copied: any users: the source refuses ACL LIST"]);
    }
}

#[test]
fn a_migration_copies_indexes_with_synonyms_and_sounds() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let (cluster, source) = (empty_cluster(1, &[]), module_proxy::start(redis.port.number, SEARCH));
    let node = &cluster.nodes[0];
    redis.call("HSET book t tome");
    let migrate = format!("migrate --node {} --from-redis 127.0.0.1:{source}", node.port);
    let books = "stays behind: the index books";
    let named = ["the synonyms of the index books", "any aliases", "the setting DEFAULT_DIALECT 2"];
    let said = assert_ends(&migrate, 0, &named);
    assert!(said.contains(books) && said.contains("--indexes copies indexes"), "{said}");
    assert_ends(&format!("{migrate} --indexes"), 1, &["not copied: the index shapes: "]);
    let said = assert_ends(&migrate, 0, &[]);
    assert!(!said.contains(books) && !said.contains("synonyms"), "{said}");
    assert!(said.contains("FT.DEBUG, which the source has executed 2 times"), "{said}");
    for line in ["FT.SEARCH books volume", "FT.SEARCH books toam"] {
        assert_eq!(ask(&mut node.resp(), line).items()[0].number(), Some(1));
    }
}

#[test]
fn import_copies_synonyms_and_compare_sees_them() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let (cluster, source) = (empty_cluster(1, &[]), module_proxy::start(redis.port.number, SEARCH));
    let port = cluster.nodes[0].port;
    redis.call("ACL SETUSER app");
    let named = ["1 part", "stay behind: app"];
    assert_ends(&format!("import --node {port} --from-redis 127.0.0.1:{source}"), 1, &named);
    assert_ends(&format!("compare --node {port} --with {source}"), 1, &["different: 1 "]);
    assert!(ask(&mut cluster.nodes[0].resp(), "FT.SYNUPDATE books g book").is_ok());
    let named = ["synonyms of the index books: the groups differ", "different: 2 "];
    assert_ends(&format!("compare --node {port} --with {source}"), 1, &named);
}

#[test]
fn each_tool_accepts_an_index_whose_graph_is_lowered_and_says_so() {
    const DENSE: module_proxy::Recorded = &[
        ("FT._LIST", "{'dense'}"),
        (
            "FT.INFO dense",
            "{'attributes', {{'identifier','v','attribute','v','type','VECTOR','algorithm','HNSW',\
             'data_type','FLOAT32','dim',3,'distance_metric','L2','M',256,'ef_construction',200}}}",
        ),
    ];
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let (cluster, source) = (empty_cluster(1, &[]), module_proxy::start(redis.port.number, DENSE));
    let (node, migrate) = (&cluster.nodes[0], "migrate --indexes --from-redis");
    let run = |tool: &str| {
        let line = format!("{tool} 127.0.0.1:{source} --node {}", node.port);
        assert_ends(&line, 0, &["M 256 of the index dense: lowered to 128"]);
    };
    run("import --from-redis");
    say(&mut node.resp(), "FT.DROPINDEX dense");
    run(migrate);
    run(migrate);
    run("compare --with");
}
