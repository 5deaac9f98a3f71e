//! A node has every command of Redis, its modules and Valkey, with every option in `COMMAND DOCS`,
//! or `docs/reference/missing.md` says why not. It also has the tips of Redis.
//!
//! To record the list of a server anew, set its variable in [`SERVERS`]:
//!
//! ```sh
//! RECORD_VALKEY=/path/to/valkey-server cargo test --test processes -- redis_twin::coverage
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::compatibility::real_redis::Program;

const FOLDER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/compatibility/redis_twin");
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/missing.md");

/// The name of each list, and the variable with the program to record it from.
const SERVERS: [(&str, &str); 3] =
    [("redis", "RECORD_REDIS"), ("valkey", "RECORD_VALKEY"), ("modules", "RECORD_MODULES")];

/// Commands with their options in capitals, and perhaps their tips in lower case.
type Commands = BTreeMap<String, BTreeSet<String>>;

#[test]
fn a_node_has_every_command_and_option_but_those_that_the_manual_lists() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let own = commands_of(&mut cluster.nodes[0].resp(), true);
    let mut missing = BTreeSet::new();
    for (server, variable) in SERVERS {
        let path = format!("{FOLDER}/recorded/{server}.commands.txt");
        if let Ok(program) = std::env::var(variable) {
            fs::write(&path, record(&program, server)).unwrap();
        }
        let list = fs::read_to_string(&path).unwrap();
        assert!(list.lines().count() > 100, "{path} is not whole");
        for line in list.lines().skip(1) {
            let mut words = line.split(' ');
            let name = words.next().unwrap();
            let shown = name.replace('|', " ");
            if let Some(options) = own.get(name) {
                let lacking = words.filter(|it| !options.contains(*it));
                missing.extend(lacking.map(|it| format!("{shown} {it}")));
            } else if name.split_once('|').is_none_or(|(container, _)| own.contains_key(container))
            {
                missing.insert(shown);
            }
        }
    }
    let listed = listed_as_missing();
    let unlisted: Vec<_> = missing.difference(&listed).collect();
    assert!(unlisted.is_empty(), "implement these, or list them in {PAGE}: {unlisted:?}");
    let present: Vec<_> = listed.difference(&missing).collect();
    assert!(present.is_empty(), "remove these from {PAGE}: {present:?}");
}

/// The commands and options in the first table of the page.
fn listed_as_missing() -> BTreeSet<String> {
    let text = fs::read_to_string(PAGE).unwrap();
    let table = text.split("\n\n").find(|block| block.starts_with("| missing |")).unwrap();
    let lists = table.lines().skip(2).map(|row| row[2..].split_once(" | ").unwrap().0);
    lists.flat_map(|list| list.split(", ")).map(|name| name.trim_matches('`').into()).collect()
}

/// The version of a program, and a line for each command of its core or of its modules.
fn record(program: &str, server: &str) -> String {
    let program = Program::at(program).unwrap();
    let (_server, port) = program.spawn(&[]);
    let client = &mut Resp::connect(port.number).unwrap();
    let mut text = format!("version {}\n", program.version);
    for (name, options) in commands_of(client, server == "redis") {
        if name.contains('.') == (server == "modules") {
            text += &options.iter().fold(name, |line, option| format!("{line} {option}"));
            text.push('\n');
        }
    }
    text
}

fn commands_of(client: &mut Resp, with_tips: bool) -> Commands {
    let mut commands = documented(&ask(client, "COMMAND DOCS"));
    if with_tips {
        for (name, words) in &mut commands {
            let info = ask(client, &format!("COMMAND INFO {name}"));
            words.extend(info.items()[0].items()[7].items().iter().map(Reply::text));
        }
    }
    commands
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
