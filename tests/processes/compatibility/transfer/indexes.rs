//! The definitions of indexes in exports, backups and copies, and in the files and the stream of a
//! Redis with search. The tests' servers have no such module, so those bytes are recorded from
//! Redis 8.8 with search 2.10.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{fs, thread};

use super::sample::{assert_ends, empty_cluster, say};
use crate::backups::backup::for_node;
use crate::common::client::{ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

const CREATED: &str = "FT.CREATE books ON JSON PREFIX 1 b: STOPWORDS 1 x SCHEMA \
    $.title AS title TEXT WEIGHT 2 SORTABLE $.tags AS tags TAG $.year AS year NUMERIC SORTABLE \
    $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2 M 5, \
    FT.CREATE users SCHEMA name TAG SEPARATOR ;, FT.ALTER users SCHEMA ADD home GEO";

/// The auxiliary data of search, without an index and with one.
const NO_INDEX: &[u8] = b"\xf7\x81\xb1\xc7m\xca\x97\xb4\xd0\x01\x02\x01\x00\
    \xf7\x81~\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01\x02\x00\x00\
    \xf7\x81\xb1\xc7m\xca\x97\xb4\xd0\x01\x02\x02\x02\x00\x00";
const ONE_INDEX: &[u8] = b"\xf7\x81~\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01\x02\x01\x05\x04idx\x00\
    \x02\x80\x00\x08\x00S\x02\x01\x05\x02f\x00\x02\x00\x02\x08\x02\x00\
    \x02\x81\xff\xff\xff\xff\xff\xff\xff\xff\x02\x06\x05\x01,\x05\x05HASH\x00\x02\x01\x05\x03p:\x00\
    \x02\x00\x02\x00\x02\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\xf0?\x02\x00\
    \x02\x81\xff\xff\xff\xff\xff\xff\xfc\x18\x02\x01\x05\x03al\x00\x00";

/// The key `s` with two suggestions. The last byte of a payload is arbitrary.
const SUGGESTIONS: &[u8] = b"\x07\x01s\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x02\
    \x05\x06Hello\x00\x04\x00\x00\x00\x00\x00\x00\x00@\x05\x02pe\
    \x05\x07\xc3\x84pfel\x00\x04\x00\x00\x00\x00\x00\x00\xf0?\x05\x01\x00\x00";

/// What the source sends its replica, or writes to its AOF. `idx` is older than the stream.
const STREAM: &str = "SELECT 0, FT._CREATEIFNX old SCHEMA f TAG, HSET q:1 f a, \
    FT._ALTERIFNX idx SCHEMA ADD g TEXT, FT._CREATEIFNX new PREFIX 1 q: SCHEMA f TAG, \
    FT._ALTERIFNX new SCHEMA ADD g TEXT, FT._ALIASADDIFNX gone new, FT._ALIASADDIFNX kept old, \
    FT.ALIASUPDATE kept new, FT._ALIASDELIFX gone, \
    MULTI, DEL q:1, FT._DROPINDEXIFX old _FORCEKEEPDOCS, EXEC, SET last 1";

/// An RDB file with these items, and without a checksum.
fn rdb_with(items: &[u8]) -> Vec<u8> {
    [b"REDIS0014", items, b"\xff", &[0; 8]].concat()
}

/// The bytes of [`STREAM`], with this prefix for the commands of search.
fn stream(prefix: &str) -> Vec<u8> {
    let lines = STREAM.replace("FT.", prefix);
    lines.split(", ").flat_map(|line| request(&line.split(' ').collect::<Vec<_>>())).collect()
}

/// The lines of an export that hold indexes and aliases.
fn catalog_of(node: &Node) -> Vec<String> {
    let (code, lines, errors) = run(&format!("export --node {} -", node.port));
    assert_eq!(code, Some(0), "{errors}");
    lines.lines().filter(|line| !line.contains(r#""key""#)).map(String::from).collect()
}

#[track_caller]
fn assert_has_stream(catalog: &[String]) {
    let [index, alias] = catalog else { panic!("{catalog:?}") };
    assert!(index.starts_with(r#"{"index":["new","#) && index.contains(r#""g","TEXT""#), "{index}");
    assert_eq!(alias, r#"{"alias":["kept","new"]}"#);
}

/// The port of a source that sends one replica a copy with these items, and then a stream.
fn start_source(items: &'static [u8], stream: Vec<u8>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        let mut replica = listener.accept().unwrap().0;
        let mut lines = BufReader::new(replica.try_clone().unwrap()).lines().map_while(Result::ok);
        // A command's name is its third line.
        while lines.any(|line| line.starts_with('*')) {
            match lines.nth(1).unwrap().to_uppercase().as_str() {
                "PING" => replica.write_all(b"+PONG\r\n").unwrap(),
                "PSYNC" => break,
                _ => replica.write_all(b"+OK\r\n").unwrap(),
            }
        }
        let copy = rdb_with(items);
        let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), copy.len());
        replica.write_all(&[head.into_bytes(), copy, stream].concat()).unwrap();
        lines.for_each(drop);
    });
    port
}

#[test]
fn indexes_and_aliases_survive_the_text_forms_and_a_backup() {
    let _shared = shared();
    let (from, to) = (empty_cluster(1, &[]), Groups::halved([1, 1], &[]));
    let (source, target) = (&from.nodes[0], to.node(2));
    let client = &mut source.resp();
    say(client, &format!("{CREATED}, FT.ALIASADD people users"));
    let binary = [&b"FT.CREATE"[..], b"\xff\x00", b"SCHEMA", b"f", b"TAG"];
    assert!(client.call(&binary).unwrap().is_ok());
    say(client, "SELECT 3, SET last 1");
    let catalog = catalog_of(source);
    assert_eq!(catalog.len(), 4);

    let file = from.scratch.path().join("export");
    let export = format!("export --node {} {}", source.port, file.display());
    let import = format!("import --node {} {}", target.port, file.display());
    for form in ["json", "resp"] {
        say(&mut target.resp(), "FLUSHALL");
        assert_ends(&format!("{export} --form {form}"), 0, &["exported 3 indexes"]);
        assert_ends(&import, 0, &["imported 3 of 3 indexes"]);
        assert_eq!(catalog_of(target), catalog);
    }
    assert_ends(&import, 0, &["the index books existed already", "imported 0 of 3 indexes"]);
    let commands = String::from_utf8_lossy(&fs::read(&file).unwrap()).replace("\r\n", " ");
    assert!(commands.rfind("select $1 0") > commands.rfind("select $1 3"), "{commands}");
    assert_ends(&format!("{export} --form rdb"), 1, &["the file lacks 3 indexes"]);
    for (line, error) in [
        (r#"{"index":"i SCHEMA f TAG"}"#, "the list of the arguments of FT.CREATE"),
        (r#"{"index":["i","SCHEMA","f","SOLID"]}"#, "Invalid field type"),
        (r#"{"alias":["a","i"]}"#, "line 1: Unknown index name"),
    ] {
        fs::write(&file, line).unwrap();
        assert_ends(&import, 65, &[error]);
    }

    // The backup has both groups, and the new cluster one.
    assert_ends(&format!("backup --node {} {}", target.port, file.display()), 0, &[]);
    assert_ends(&format!("check {}", file.display()), 0, &["indexes     3"]);
    let mut restored = Cluster::new(1, &[]);
    let restore = ["restore", "--groups=1", file.to_str().unwrap()];
    let (code, page, lines) = for_node(&restore, &restored.nodes[0]);
    assert_eq!(code, Some(0), "{page}{lines}");
    restored.start_all();
    restored.wait_until_ready();
    assert_eq!(catalog_of(&restored.nodes[0]), catalog);
}

#[test]
fn the_files_of_redis_name_the_indexes_of_an_rdb_and_bring_those_of_an_aof() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let file = cluster.scratch.path().join("from-redis");
    let import = format!("import --node {} {}", cluster.nodes[0].port, file.display());
    fs::write(&file, rdb_with(NO_INDEX)).unwrap();
    assert_ends(&import, 0, &[]);
    fs::write(&file, rdb_with(ONE_INDEX)).unwrap();
    assert_ends(&import, 1, &["not imported: the definitions of indexes (1)"]);
    for prefix in ["FT.", "_FT."] {
        say(&mut cluster.nodes[0].resp(), "FLUSHALL");
        fs::write(&file, stream(prefix)).unwrap();
        assert_ends(&import, 1, &["not imported: FT.ALTER idx: Unknown index", "1 of 1 index"]);
        assert_has_stream(&catalog_of(&cluster.nodes[0]));
    }
}

/// These bytes are not recorded: no server with the modules of Redis 8 was at hand.
#[test]
fn a_replica_of_redis_8_takes_documents_in_cbor_and_names_with_an_underscore() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let document = b"\x07\x01d\x81E\xe2R8\xdf\x91,\x04\x05\x05\xd8\x48\x42\x01\xff\x00";
    say(client, &format!("REPLICAOF 127.0.0.1 {}", start_source(document, stream("_FT."))));
    eventually("the stream is applied", SOON, || {
        ask(client, "EXISTS last").number()?.checked_sub(1)
    });
    assert_has_stream(&catalog_of(node));
    assert_eq!(ask(client, "JSON.GET d").text(), "[1,-1]");
}

#[test]
fn a_replica_keeps_its_own_indexes_and_follows_those_of_the_stream() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let source = start_source(ONE_INDEX, stream("FT."));
    say(client, &format!("FT.CREATE by-hand SCHEMA f TAG, REPLICAOF 127.0.0.1 {source}"));
    eventually("the stream is applied", SOON, || {
        ask(client, "EXISTS last").number()?.checked_sub(1)
    });
    let catalog = catalog_of(node);
    assert!(catalog[0].contains("by-hand"), "{catalog:?}");
    assert_has_stream(&catalog[1..]);
    assert!(node.log().contains("Not copied from the source: the definitions of indexes (1)"));
    assert!(node.log().contains("aliases and synonyms") && node.log().contains("ACL users"));
}

#[test]
fn suggestions_come_from_a_source_and_survive_rdb_and_a_copy() {
    let _shared = shared();
    let (from, to) = (empty_cluster(1, &[]), empty_cluster(1, &[]));
    let [client, other] = &mut [&from, &to].map(|it| it.nodes[0].resp());
    let lines = ["FT.SYNUPDATE idx g a", "FT.DICTADD terms a", "FT.SUGADD s help 3 INCR"];
    let stream = lines.iter().flat_map(|line| request(&Vec::from_iter(line.split(' '))));
    say(client, &format!("REPLICAOF 127.0.0.1 {}", start_source(SUGGESTIONS, stream.collect())));
    eventually("the stream is applied", SOON, || {
        (ask(client, "FT.SUGLEN s").number()? == 3).then_some(())
    });
    say(client, "REPLICAOF NO ONE");
    let lacking = format!("export --node {} --form rdb --rdb-for redis-8.8", from.nodes[0].port);
    let lacking = format!("{lacking} {}", from.scratch.path().join("rdb").display());
    assert_ends(&lacking, 1, &["the file lacks 0 indexes and 1 dictionary"]);
    assert_eq!(ask(client, "FT.DICTDEL terms a").number(), Some(1));
    let (port, target, file) =
        (from.nodes[0].port, to.nodes[0].port, to.scratch.path().join("rdb"));
    let export = format!("export --node {port} --form rdb {}", file.display());
    assert_ends(&export, 1, &["suggestions, which need Redis 8"]);
    assert_ends(&format!("{export} --rdb-for redis-8.8"), 0, &[]);
    for source in [file.display().to_string(), format!("--from-redis 127.0.0.1:{port}")] {
        say(other, "DEL s");
        assert_ends(&format!("import --node {target} {source}"), 0, &[]);
        let found = format!("{:?}", ask(other, "FT.SUGGET s h FUZZY WITHPAYLOADS"));
        assert_eq!(found, r#"["help", nil, "Hello", "p", "Äpfel", nil]"#);
    }
    assert_ends(&format!("compare --node {port} --with {target}"), 0, &[]);
}

#[test]
fn a_copy_brings_and_compare_sees_what_the_information_shows() {
    let _shared = shared();
    let clusters = [(); 2].map(|()| empty_cluster(1, &[]));
    let [source, target] = clusters.each_ref().map(|cluster| &cluster.nodes[0]);
    say(&mut source.resp(), CREATED);
    let compare = format!("compare --node {} --with {}", source.port, target.port);
    assert_ends(&compare, 1, &["index books: only at ", "different: 2 "]);
    let import = format!("import --node {} --from-redis 127.0.0.1:{}", target.port, source.port);
    assert_ends(&import, 0, &["does not show aliases", "imported 2 of 2 indexes"]);
    assert_eq!(catalog_of(target), catalog_of(source));
    assert_ends(&compare, 0, &["equal: 2 indexes"]);
    say(&mut target.resp(), "FT.ALTER users SCHEMA ADD age NUMERIC");
    assert_ends(&compare, 1, &["index users: the definitions differ", "different: 1 "]);
}
