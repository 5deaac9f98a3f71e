//! A node has every write command of Redis, its modules and Valkey, with every option in `COMMAND
//! DOCS`, or `gaps.txt` says why not. One unknown write of a source stops REPLICAOF.
//!
//! To record the list of a server anew, set its variable in [`SERVERS`]:
//!
//! ```sh
//! RECORD_VALKEY=/path/to/valkey-server cargo test --test processes -- redis_twin::writes
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::real_redis::Program;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/redis_twin");

/// The name of each list, and the variable with the program to record it from.
const SERVERS: [(&str, &str); 3] =
    [("redis", "RECORD_REDIS"), ("valkey", "RECORD_VALKEY"), ("modules", "RECORD_MODULES")];

/// Commands with their options, in capitals.
type Commands = BTreeMap<String, BTreeSet<String>>;

#[test]
fn a_node_has_every_write_and_option_but_the_listed_gaps() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let own = documented(&ask(&mut cluster.nodes[0].resp(), "COMMAND DOCS"));
    let mut missing = BTreeSet::new();
    for (server, variable) in SERVERS {
        let path = format!("{FOLDER}/recorded/{server}.writes.txt");
        if let Ok(program) = std::env::var(variable) {
            fs::write(&path, record(&program, server == "modules")).unwrap();
        }
        let list = fs::read_to_string(&path).unwrap();
        assert!(list.lines().count() > 50, "{path} is not whole");
        for line in list.lines().skip(1) {
            let mut words = line.split(' ');
            let name = words.next().unwrap();
            let Some(options) = own.get(name) else {
                missing.insert(name.to_owned());
                continue;
            };
            missing
                .extend(words.filter(|it| !options.contains(*it)).map(|it| format!("{name} {it}")));
        }
    }
    let gaps = gaps();
    let unlisted: Vec<_> = missing.difference(&gaps).collect();
    assert!(unlisted.is_empty(), "implement these, or give a reason in gaps.txt: {unlisted:?}");
    let closed: Vec<_> = gaps.difference(&missing).collect();
    assert!(closed.is_empty(), "remove these from gaps.txt: {closed:?}");
}

/// The commands and options in `gaps.txt`.
fn gaps() -> BTreeSet<String> {
    let text = fs::read_to_string(format!("{FOLDER}/gaps.txt")).unwrap();
    assert!(text.split("\n\n").all(|block| block.starts_with("# ")), "a gap has no reason");
    let lists = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lists.flat_map(|list| list.split(", ")).map(str::to_owned).collect()
}

/// The version of a program, and a line for each write of its core or of its modules.
fn record(program: &str, of_modules: bool) -> String {
    let program = Program::at(program).unwrap();
    let (_server, port) = program.spawn(&[]);
    let client = &mut Resp::connect(port.number).unwrap();
    let mut text = format!("version {}\n", program.version);
    for (name, options) in documented(&ask(client, "COMMAND DOCS")) {
        let info = ask(client, &format!("COMMAND INFO {name}"));
        let is_write = info.items()[0].items()[2].items().iter().any(|flag| flag.text() == "write");
        if is_write && name.contains('.') == of_modules {
            text += &options.iter().fold(name, |line, option| format!("{line} {option}"));
            text.push('\n');
        }
    }
    text
}

/// The commands and subcommands in a reply to COMMAND DOCS.
fn documented(docs: &Reply) -> Commands {
    let mut commands = Commands::new();
    for pair in docs.items().chunks(2) {
        commands.insert(pair[0].text().to_uppercase(), tokens(&pair[1]));
        commands.extend(field(&pair[1], "subcommands").map(documented).unwrap_or_default());
    }
    commands
}

/// The fixed words of a command or an argument, at any depth.
fn tokens(described: &Reply) -> BTreeSet<String> {
    let own = field(described, "token").map(|token| token.text().to_uppercase());
    let members = field(described, "arguments").map(Reply::items).unwrap_or_default();
    // MIGRATE lists its empty key as a token.
    members.iter().flat_map(tokens).chain(own.filter(|token| !token.is_empty())).collect()
}

fn field<'r>(map: &'r Reply, name: &str) -> Option<&'r Reply> {
    map.items().chunks(2).find(|pair| pair[0].text() == name).map(|pair| &pair[1])
}
