//! Reports where a node's time and memory go, in Redis's formats: the lines of CLIENT LIST, the
//! statistics of commands in INFO, MEMORY STATS and MEMORY DOCTOR.

use nodesync_protocol::{Protocol, Reply, setting};
use nodesync_raft::replica::Status;

use super::{human, line};
use crate::clients::registry::ConnectedClient;
use crate::state::shared::Shared;

/// MEMORY DOCTOR reports fragmentation if the resident memory exceeds the counted memory by the
/// counted memory divided by this, plus [`PROGRAM_BYTES`].
const FRAGMENTED_PART: u64 = 2;

/// An allowance for the program itself, which is more than an empty node takes.
const PROGRAM_BYTES: u64 = 48 << 20;

/// A line of CLIENT LIST, with all fields of Redis 7. `tot-mem` includes all buffers. Fields for
/// buffers that do not exist here are 0.
pub fn client_line(client: &ConnectedClient, asking: &ConnectedClient) -> String {
    let (active, profile) = client.latest();
    let is_asking = client.id == asking.id;
    // Any other client has no current request, and `request_bytes` would show its previous request.
    let request_bytes = if is_asking { profile.request_bytes } else { 0 };
    let resp = if profile.protocol == Protocol::Resp3 { 3 } else { 2 };
    // Some clients of Redis fail on a field that they do not know.
    let capa = if profile.follows_redirects { " capa=r" } else { "" };
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} \
         ssub={} multi={} qbuf={} qbuf-free=0 argv-mem={} multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 \
         omem=0 tot-mem={} events=r cmd={} user={} redir={} resp={resp} lib-name={} lib-ver={} \
         tot-cmds={}{capa}\n",
        client.id,
        client.peer_address(),
        client.local_address(),
        client.descriptor(),
        profile.name,
        client.since.elapsed().as_secs(),
        active.elapsed().as_secs(),
        client.flags(&profile),
        profile.database,
        profile.topics[0],
        profile.topics[1],
        profile.topics[2],
        profile.queued.map_or(-1, usize::cast_signed),
        request_bytes,
        request_bytes,
        client.memory(),
        if profile.last_command.is_empty() { "NULL" } else { profile.last_command },
        profile.user.name(),
        profile.redirect.unwrap_or(-1),
        profile.library,
        profile.library_version,
        profile.commands,
    )
}

/// Appends the section Commandstats. Unlike in Redis, `usec` is the time that clients have waited,
/// including the log and the other nodes.
pub fn command_stats(shared: &Shared, _: &Status, out: &mut String) {
    for (name, usage) in shared.statistics.commands() {
        let average = usage.micros as f64 / usage.calls.max(1) as f64;
        let value = format!(
            "calls={},usec={},usec_per_call={average:.2},rejected_calls={},failed_calls={}",
            usage.calls, usage.micros, usage.rejected, usage.failed
        );
        line(out, &format!("cmdstat_{name}"), value);
    }
}

/// Appends the section Errorstats.
pub fn error_stats(shared: &Shared, _: &Status, out: &mut String) {
    for (code, count) in shared.statistics.errors() {
        line(out, &format!("errorstat_{code}"), format!("count={count}"));
    }
}

/// Appends the section Latencystats.
pub fn latency_stats(shared: &Shared, _: &Status, out: &mut String) {
    let percents = shared.server_info.config.read(setting::LATENCY_TRACKING_INFO_PERCENTILES);
    for (name, usage) in shared.statistics.commands() {
        let value = percents.split(' ').filter_map(|text| {
            let micros = usage.percentile(text.parse().ok()?)?;
            Some(format!("p{text}={micros}.000"))
        });
        let value = value.collect::<Vec<_>>().join(",");
        if !value.is_empty() {
            line(out, &format!("latency_percentiles_usec_{name}"), value);
        }
    }
}

/// Appends the long executions by command, including those for the clients of other nodes.
pub fn execution_stats(shared: &Shared, _: &Status, out: &mut String) {
    shared.executions.for_each_field(&mut |name, value| line(out, name, value));
}

/// Appends the time that writes through the Raft log spend in each of their
/// [stages](crate::monitoring::stages).
pub fn stage_stats(shared: &Shared, _: &Status, out: &mut String) {
    for (name, times) in shared.core.stages.all() {
        let (count, micros) = times.totals();
        line(out, &format!("stage_{name}"), format!("calls={count},usec={micros}"));
    }
}

/// MEMORY STATS, with the fields that exist here.
pub fn memory_stats(shared: &Shared) -> Reply {
    let parts = shared.memory_parts(&shared.core.status());
    let (used, keys) = (parts.total(), shared.store.stats().keys);
    let resident = shared.process_size().resident;
    let integer = |number| Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX));
    let peak = shared.samples.memory_peak.note(used);
    let entries = [
        ("peak.allocated", peak),
        ("total.allocated", used),
        ("replication.backlog", parts.log),
        ("clients.normal", parts.clients),
        ("clients.tracking", parts.tracking),
        ("feed", parts.feed),
        ("overhead.total", used - parts.dataset),
        ("keys.count", keys),
        ("keys.bytes-per-key", parts.dataset / keys.max(1)),
        ("dataset.bytes", parts.dataset),
        ("allocator.resident", resident),
        ("fragmentation.bytes", resident.saturating_sub(used)),
    ];
    let ratio =
        |part: u64, whole: u64| Reply::Decimal((part as f64 / whole.max(1) as f64).to_string());
    let ratios = [
        ("dataset.percentage", ratio(100 * parts.dataset, used)),
        ("peak.percentage", ratio(100 * used, peak)),
        ("fragmentation", ratio(resident, used)),
    ];
    let integers = entries.map(|(name, number): (_, u64)| (name, integer(number)));
    Reply::fields(integers.into_iter().chain(ratios))
}

/// MEMORY DOCTOR: one line for each finding.
pub fn memory_doctor(shared: &Shared) -> Reply {
    let status = shared.core.status();
    let heap = shared.heap_use(&status);
    let [used, resident, limit] = [heap.used, heap.resident, heap.limit].map(human);
    let mut findings = Vec::new();
    if status.memory_full {
        findings.push(format!("Memory is full at {used}: writes that add data are refused."));
    }
    if heap.is_near_limit() {
        findings
            .push(format!("The process is near its limit: {resident} of {limit} are resident."));
    }
    let accounted = heap.used + shared.store.working_memory().used() as u64;
    if heap.resident > accounted + accounted / FRAGMENTED_PART + PROGRAM_BYTES {
        let advice = if shared.defrag.lock().running_since.is_some() {
            "Defragmentation is running."
        } else if shared.server_info.config.read(setting::ACTIVEDEFRAG) {
            "Active defragmentation is on, but does not move indexes or shared values."
        } else {
            "Run MEMORY PURGE, or CONFIG SET activedefrag yes."
        };
        findings.push(format!("High fragmentation: {used} of data take {resident}. {advice}"));
    }
    if findings.is_empty() {
        findings.push(format!("Nothing is wrong: data, log and clients take {used}."));
    }
    Reply::Verbatim(findings.join("\n") + " See INFO memory.\n")
}
