//! The promises that hold after each recipe, and the warnings that `status` owes within one.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use nodesync::client::{Connection, Options, Reply, dial};
use nodesync::replica::Greeting;
use nodesync::tls::{Tls, Wire};
use nodesync::types::{Level, NodeId};
use nodesync::wire::handshake::{self, Credentials, Dialer, HEAD_LEN, groups};
use serde_json::Value;

use crate::common::SOON;
use crate::operator::Operator;
use crate::site::Site;
use crate::writers::{CARD, value_of};

/// These warnings tell the truth about the faults of a life, and last for minutes after them.
const TRACES_OF_FAULTS: [&str; 2] = ["frequent_elections", "takeover_delayed"];

/// Within this time a node has looked at its files again, so a warning that is due has come.
const STEADY: Duration = Duration::from_millis(700);

/// The keys of one MGET.
const KEYS_PER_READ: usize = 500;

/// The kind of a condition, and the node that it concerns.
type Finding = (String, Option<u64>);

pub fn after_recipe(operator: &mut Operator) {
    let asked = operator.any_running();
    status_is_true(operator, asked);
    let count = operator.writers.count();
    operator.wait_for_writes(count + 1);
    no_write_is_lost(operator, asked);
    withdrawn_secrets_open_nothing(operator);
    nothing_leaves_as_plain_text(&operator.site);
}

pub fn at_the_end(operator: &mut Operator) {
    operator.wait_until_archived();
    assert!(!operator.site.uploaded_files().is_empty(), "the checks have seen no upload");
    let said = operator.run("archive verify archive");
    assert!(said.trim_end().ends_with("sound"), "{said}");
    let count = operator.writers.count();
    operator.note(format!("END: {count} acknowledged writes are there"));
}

/// Waits until `status` has a condition of this kind. Older programs owe none.
pub fn status_names(operator: &mut Operator, asked: usize, kind: &str) {
    operator.wait(&format!("status names {kind}"), |site| {
        let (status, findings) = status(site, asked)?;
        let is_named = findings.iter().any(|(found, _)| found == kind) || !is_newest(&status);
        is_named.then_some(()).ok_or_else(|| status.to_string())
    });
}

fn status(site: &Site, asked: usize) -> Result<(Value, BTreeSet<Finding>), String> {
    let address = site.machines[asked].address();
    let (_, output, errors) = site.tool(&format!("status --node {address} --output json"));
    let status: Value = serde_json::from_str(&output).map_err(|_| errors)?;
    let finding = |it: &Value| (it["kind"].as_str().unwrap().to_owned(), it["node"].as_u64());
    let findings = status["conditions"].as_array().unwrap().iter().map(finding).collect();
    Ok((status, findings))
}

fn is_newest(status: &Value) -> bool {
    let members = status["members"].as_array().unwrap().iter();
    let mut versions = members.filter_map(|member| member["version"].as_str());
    versions.all(|version| version == env!("CARGO_PKG_VERSION"))
}

/// The flaws that the operator has left on purpose.
fn flaws(site: &Site) -> BTreeSet<Finding> {
    let stale = site.machines.iter().filter(|machine| machine.has_stale_file());
    let mut flaws =
        BTreeSet::from_iter(stale.map(|it| ("setting_differs".into(), Some(it.id.into()))));
    if site.groups().into_iter().any(|group| site.members(group).len() == 2) {
        flaws.insert(("two_voters".into(), None));
    }
    flaws
}

/// The cluster is `healthy`, every machine votes, and the warnings are exactly those of the flaws.
fn status_is_true(operator: &mut Operator, asked: usize) {
    let mut true_since = None;
    operator.wait("status is true", |site| {
        // While a wrong status keeps this waiting, that would be the worse fault.
        nothing_leaves_as_plain_text(site);
        let since = true_since.take().unwrap_or_else(Instant::now);
        let (status, mut findings) = status(site, asked)?;
        findings.retain(|(kind, _)| {
            let is_kept_flush = kind == "flush_undoable" && site.has_flushed;
            !is_kept_flush && !TRACES_OF_FAULTS.contains(&kind.as_str())
        });
        let members = status["members"].as_array().unwrap();
        let votes = |member: &&Value| {
            let has_level = member["feature_level"] == Level::NEWEST.0 || !is_newest(&status);
            let is_placed = site.machines.iter().any(|it| member["address"] == it.address());
            member["voter"] == true && has_level && is_placed
        };
        let flaws = if is_newest(&status) { flaws(site) } else { BTreeSet::new() };
        if status["health"] != "healthy"
            || findings != flaws
            || members.len() != site.machines.len()
            || members.iter().filter(votes).count() != members.len()
        {
            let (count, conditions) = (site.machines.len(), &status["conditions"]);
            return Err(format!("{count} voters with {flaws:?}, but {conditions:#}\n{members:?}"));
        }
        true_since = Some(since);
        (since.elapsed() >= STEADY).then_some(()).ok_or_else(|| "it does not last".into())
    });
}

fn no_write_is_lost(operator: &mut Operator, asked: usize) {
    for keys in operator.writers.acknowledged().chunks(KEYS_PER_READ) {
        let words = Vec::from_iter(["MGET"].into_iter().chain(keys.iter().map(String::as_str)));
        let Reply::Array(values) = operator.wait("MGET", |site| site.call(asked, &words)) else {
            panic!("MGET returns no array");
        };
        assert_eq!(values.len(), keys.len());
        for (key, value) in keys.iter().zip(values) {
            assert_eq!(value, Reply::Bulk(value_of(key).into()), "the acknowledged key {key}");
        }
    }
}

fn withdrawn_secrets_open_nothing(operator: &mut Operator) {
    for at in 0..operator.site.machines.len() {
        // The present secrets show that a refusal is not the fault of these probes.
        operator.wait("the present secrets open", |site| {
            let secret = site.peer_secret.as_ref().unwrap_or(&site.password);
            site.call(at, &["DBSIZE"]).and_then(|_| pose_as_node(site, at, secret))
        });
        let site = &operator.site;
        let (machine, withdrawn) = (&site.machines[at], &site.withdrawn);
        let with = |password: &String| Options {
            password: Some(password.clone()),
            ..site.client_options()
        };
        let password = Some(site.password.clone());
        let certified = |client: &Options| Options { password: password.clone(), ..client.clone() };
        let clients = withdrawn.passwords.iter().map(with);
        for (number, options) in clients.chain(withdrawn.clients.iter().map(certified)).enumerate()
        {
            let opened = Connection::connect(&machine.address(), &options);
            assert!(opened.is_err(), "{machine} admits the withdrawn client {number}");
        }
        for secret in withdrawn.passwords.iter().chain(&withdrawn.peer_secrets) {
            assert!(pose_as_node(site, at, secret).is_err(), "{machine} admits a node by {secret}");
        }
    }
}

/// Shakes hands as a node of another group does, with a client's certificate and this secret.
fn pose_as_node(site: &Site, at: usize, secret: &str) -> Result<(), String> {
    let credentials = Credentials {
        cluster: "nodesync".into(),
        founders: Vec::new(),
        node: NodeId(1),
        advertised: String::new(),
        greeting: Greeting::default(),
        secrets: vec![secret.into()],
    };
    let shake = || -> Result<(), Box<dyn std::error::Error>> {
        let stream = dial(&site.machines[at].address(), SOON)?;
        stream.set_read_timeout(Some(SOON))?;
        let mut tls = Some(Tls::dial(site.client_options().tls.unwrap(), "127.0.0.1")?);
        let mut wire = Wire::new(&stream, &mut tls);
        wire.shake()?;
        let mut exchange = |message: &[u8]| -> Result<Vec<u8>, Box<dyn std::error::Error>> {
            wire.write_all(message)?;
            let mut head = [0; HEAD_LEN];
            wire.read_exact(&mut head)?;
            let mut answer = head.to_vec();
            answer.resize(handshake::message_len(&head)?, 0);
            wire.read_exact(&mut answer[HEAD_LEN..])?;
            Ok(answer)
        };
        let hello = groups::hello(&credentials, groups::Purpose::Calls, [7; 16]);
        let proof = groups::proof(&credentials, &hello, &exchange(&hello)?)?;
        Ok(Dialer::finish(&exchange(&proof.message)?)?)
    };
    shake().map_err(|error| error.to_string())
}

fn nothing_leaves_as_plain_text(site: &Site) {
    for path in site.uploaded_files() {
        // The nodes delete old objects meanwhile.
        let content = fs::read(&path).unwrap_or_default();
        let is_plain = memchr::memmem::find(&content, CARD.as_bytes()).is_some();
        assert!(!is_plain, "{} has a value in plain text", path.display());
    }
}
