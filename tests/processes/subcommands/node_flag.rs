//! `--node` in every tool that connects to a node, and what a tool says when it is turned away.

use std::path::Path;

use crate::common::cluster::Cluster;
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{Port, SOON, eventually, shared};
use crate::security::tls::{Authority, flags};

/// A tool: its arguments, its earlier ways to name a node, and a part of its output on success.
type Tool = (&'static str, &'static [&'static str], &'static str);

/// `NODE` is the place of the flag, `DIR` a directory.
const TOOLS: [Tool; 11] = [
    ("verify NODE --seconds 1 --clients 1", &["--peers"], "keys checked"),
    BENCH,
    ("cli NODE ping", &["--url"], "PONG"),
    ("status NODE", &["", "--peers"], "healthy: "),
    ("top NODE -n 1", &[""], "healthy: "),
    ("doctor NODE --dir DIR", &[""], "round trip"),
    ("member list NODE", &["--at"], "voter"),
    ("slots NODE", &["", "--at"], "0-16383"),
    ("backup NODE DIR/backup", &["--from"], "backup of"),
    ("export NODE DIR/export", &["--from"], "exported"),
    IMPORT,
];

const BENCH: Tool = (
    "bench NODE -c 2 --requests 20 --keys 5 --warmup 0 --consistency strong --size 100000",
    &["--peers"],
    "p99",
);

const IMPORT: Tool = ("import NODE DIR/import", &["--to"], "imported 1 of 1");

/// A directory with a file for `import`.
fn scratch() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("import"), r#"{"key":"k","value":"v"}"#).unwrap();
    dir
}

/// The exit code and all output of a tool whose node is named by these flags and this variable.
fn said(tool: Tool, dir: &Path, flags: &str, variable: &str) -> (Option<i32>, String) {
    let line = tool.0.replace("DIR", dir.to_str().unwrap()).replace("NODE", flags);
    let mut command = command(&line);
    command.env("NODESYNC_NODE", variable);
    let (code, output, errors) = result_of(output_of(command.spawn().unwrap()));
    (code, format!("{output}{errors}"))
}

/// Runs the tool with each pair of flags and variable, side by side: most of its time is waiting.
fn assert_works(tool: Tool, forms: &[(String, String)]) {
    // A node serves only four backups at a time.
    if forms.len() > 1 && tool.1.contains(&"--from") {
        return forms.chunks(1).for_each(|form| assert_works(tool, form));
    }
    std::thread::scope(|scope| {
        for (flags, variable) in forms {
            scope.spawn(move || {
                let (code, text) = said(tool, scratch().path(), flags, variable);
                // A busy machine worries `doctor`, and a short run may prove nothing to `verify`.
                let may_doubt = tool.0.starts_with("doctor") || tool.0.starts_with("verify");
                let is_done = code == Some(0) || may_doubt && code == Some(3);
                assert!(is_done && text.contains(tool.2), "{tool:?} {flags}: {code:?} {text}");
                assert!(!text.contains("s3,cret"), "{tool:?} {flags}: {text}");
            });
        }
    });
}

#[test]
fn every_tool_takes_every_form_of_a_node() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (port, closed) = (cluster.nodes[0].port, Port::take());
    let (address, closed) = (format!("127.0.0.1:{port}"), closed.number);
    for tool in TOOLS {
        let name = tool.0.split(' ').next().unwrap();
        let mut typed = vec![
            format!("--node {port}"),
            format!("--node {address}"),
            format!("--node redis://{address}/0"),
            format!("-p {port}"),
        ];
        typed.extend(tool.1.iter().map(|flag| format!("{flag} {address}")));
        typed.extend((name == "cli").then(|| format!("-h localhost --port {port}")));
        // `verify` needs all of its nodes.
        typed.extend((name != "verify").then(|| format!("--node {closed},{port}")));
        // The command line overrides the variable.
        let mut forms: Vec<_> = typed.into_iter().map(|it| (it, closed.to_string())).collect();
        forms.push((String::new(), address.clone()));
        assert_works(tool, &forms);

        let (_, help, _) = run(&format!("help {name}"));
        assert!(help.contains("--node <NODE>"), "{help}");
        // That flag of `export` names no node.
        let help = help.replace("--at <TIME>", "");
        for old in ["--at", "--from ", "--peers", "--port", "--url", "-p,", "[NODE]"] {
            assert!(!help.contains(old), "{old}: {help}");
        }
    }
}

#[test]
fn every_tool_logs_in_by_tls_and_names_the_flag_that_it_lacks() {
    let _shared = shared();
    let dir = scratch();
    let files = Authority::new(dir.path(), "ca").issue(dir.path(), "node");
    let mut cluster = Cluster::new(1, &[]);
    let node = &mut cluster.nodes[0];
    node.password = Some("other".into());
    node.flags.extend(flags(&files));
    node.start();
    node.wait_until_ready();
    let rules = ["ACL", "SETUSER", "ann", "on", ">s3,cret", "~*", "&*", "+@all"];
    assert!(node.resp().call(&rules).unwrap().is_ok());
    let (port, tls) = (node.port, flags(&files).join(" "));
    let url = format!("rediss://ann:s3,cret@127.0.0.1:{port}");
    let assert_denied = |flags: &str, remedy: &str| {
        for tool in TOOLS {
            let (code, text) = said(tool, dir.path(), flags, "");
            assert!(code != Some(0) && text.contains(remedy), "{tool:?} {flags}: {text}");
            assert!(!text.contains("unreachable"), "{tool:?} {flags}: {text}");
        }
    };
    assert_denied(&format!("--node {port}"), "needs a password: pass --requirepass-file");
    assert_denied(&format!("--node redis://ann:wrong@127.0.0.1:{port}"), "Check --user");

    // The database of the URL holds the keys of `cli` and `bench`; others would ignore it unseen.
    let third = format!("--node redis://ann:s3,cret@127.0.0.1:{port}/3");
    assert_works(BENCH, &[(format!("{third} --keep"), String::new())]);
    assert_ne!(run(&format!("cli {third} dbsize")).1, "0\n");
    assert_eq!(run(&format!("cli {third} -n 0 keys bench:*")).1.trim(), "");
    let (code, text) = said(IMPORT, dir.path(), &third, "");
    assert!(code == Some(2) && text.contains("remove the database /3"), "{text}");

    node.stop();
    node.flags.push("--tls-only=yes".into());
    node.start();
    let is_ready = || (run(&format!("status --node {url} {tls}")).0 == Some(0)).then_some(());
    eventually("the node serves", SOON, is_ready);
    assert_denied(&format!("--node {port}"), "needs TLS: pass --tls-ca-cert-file");
    let forms = [
        (format!("--node {url} {tls}"), String::new()),
        // A login in flags overrides the one in the variable.
        (format!("--user ann --requirepass s3,cret {tls}"), url.replace("s3,cret", "wrong")),
    ];
    TOOLS.into_iter().for_each(|tool| assert_works(tool, &forms));
    let authority = files.authorities.unwrap();
    let anonymous = format!("status --node {url} --tls-ca-cert-file {}", authority.display());
    assert!(run(&anonymous).1.contains("pass --tls-cert-file"), "{:?}", run(&anonymous));
}

#[test]
fn a_remedy_follows_the_kind_of_an_error_and_not_the_words_that_it_quotes() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let cli = format!("cli --node {}", cluster.nodes[0].port);
    let (_, _, quoting) = run(&format!("{cli} CertificateRequired"));
    assert!(quoting.contains("unknown command") && !quoting.contains("--tls"), "{quoting}");
    for words in ["ping", "changes"] {
        let (_, _, denied) = run(&format!("{cli} --requirepass needless {words}"));
        assert!(denied.contains("omit --requirepass-file, or the password in the URL"), "{denied}");
    }
}
