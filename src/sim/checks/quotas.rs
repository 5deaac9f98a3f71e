//! In calm, a database at its quota refuses writes or evicts keys, and its neighbour notices
//! nothing.

use nodesync_base::types::Quota;

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::oracle::evictions::CACHES;
use crate::stage::{RECOVERY_MAX, Stage};

/// The quota of the cache that is filled.
pub const QUOTA: Quota = Quota(20_000);

/// The length of the values that fill it.
pub const VALUE_LEN: u64 = 1_000;

/// So many values take twice the quota.
pub const WRITES: u64 = 2 * QUOTA.0 / VALUE_LEN;

/// The promise to the operator.
pub const IS_REFUSED: &str = "a database at its quota refuses new data, and names itself";

/// The promise to the neighbours.
pub const IS_SPARED: &str = "a quota costs other databases no write and no key";

/// Fills one cache without eviction and then with it. No quota is left for the later checks.
pub(super) fn fill_quota(stage: &mut impl Stage) {
    let has_level = stage.oracle().members().level().rules().has_quotas;
    if !stage.plan().has(Feature::Quotas) || !has_level {
        return;
    }
    stage.wait("eventual writes drain", RECOVERY_MAX, |view| view.all_drained());
    let [full, other] = CACHES;
    let [filler, neighbour] = [(); 2].map(|()| {
        let node = stage.any_node();
        stage.new_client(node)
    });
    let policies = format!("maxmemory-policy {full}:noeviction,{other}:allkeys-lru");
    let settings = format!("CONFIG SET maxmemory-quota 0,{full}:{} {policies}", QUOTA.0);
    for (client, line) in [
        (filler, settings),
        (filler, format!("SELECT {full}")),
        (filler, "FLUSHDB".into()),
        (neighbour, format!("SELECT {other}")),
        (neighbour, "SET {a}oldest 1".into()),
    ] {
        if let Err(error) = stage.insist(client, &line) {
            return stage.fail(IS_SPARED, format!("{line}: {error}"));
        }
    }
    refuse_at_quota(stage, filler);
    if stage.call(neighbour, "SET {a}other 1").is_err_and(|text| text.starts_with("OOM")) {
        stage.fail(IS_SPARED, "OOM".into());
    }
    if stage.insist(filler, &format!("CONFIG SET maxmemory-policy {full}:allkeys-lru")).is_ok() {
        outrun_eviction(stage, filler);
    }
    if stage.call(neighbour, "EXISTS {a}oldest") == Ok(Seen::Integer(0)) {
        stage.fail(IS_SPARED, "its oldest key is gone".into());
    }
    stage.insist(filler, "CONFIG SET maxmemory-quota 0").ok();
}

/// A quota holds in each group, so all keys have one hash tag.
fn write(name: &str, number: u64) -> String {
    format!("SETRANGE {{a}}{name}-{number} {VALUE_LEN} x")
}

fn refuse_at_quota(stage: &mut impl Stage, client: usize) {
    let name = format!("of database {}.", CACHES[0]);
    let is_refusal =
        |reply: &Result<Seen, String>| reply.as_ref().is_err_and(|it| it.ends_with(&name));
    let fills = (0..WRITES).any(|number| is_refusal(&stage.call(client, &write("kept", number))));
    // Short values take the rest.
    let eventual = |number| format!("WITH eventual SET {{a}}eventual-{number} 1");
    if !fills || !(0..WRITES).any(|number| is_refusal(&stage.call(client, &eventual(number)))) {
        stage.fail(IS_REFUSED, format!("strong writes were refused: {fills}"));
    }
    if stage.call(client, "DEL {a}kept-0").is_err_and(|text| text.starts_with("OOM")) {
        stage.fail("a database at its quota takes deletions", String::new());
    }
}

/// One pipeline adds far more than its entry may.
fn outrun_eviction(stage: &mut impl Stage, client: usize) {
    let lines: Vec<_> = (0..WRITES).map(|number| write("cached", number)).collect();
    let replies = stage.pipeline(client, &lines);
    if replies.iter().any(|reply| reply.as_ref().is_err_and(|text| text.starts_with("OOM"))) {
        stage.fail("a cache at its quota takes writes", format!("{replies:?}"));
    }
}
