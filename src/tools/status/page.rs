//! The state of a cluster as a table for people, and as JSON for programs.

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::size;
use nodesync_node::health::{Condition, GroupReport, ReplicaReport, Report};

use crate::tools::json::quoted;
use crate::tools::table::{Column, fitting_table, span};

use super::databases::{database_table, json_databases};
use super::groups::group_table;
use super::view::{ClusterView, Member};

const COLUMNS: [Column; 13] = [
    Column::Right("id"),
    Column::Left("address"),
    Column::Left("role"),
    Column::Left("voter"),
    Column::Right("term"),
    Column::Right("applied"),
    Column::Right("lag"),
    Column::Right("behind"),
    Column::Right("disk"),
    Column::Left("version"),
    Column::Right("level"),
    Column::Right("uptime"),
    Column::Left("last contact"),
];

/// The columns that a narrow terminal does without, the least important one first.
const LEAST: [&str; 8] =
    ["version", "level", "voter", "uptime", "term", "disk", "applied", "last contact"];

/// The page: health, cluster and leader; the members; the databases; what needs care. In a
/// terminal of `width` columns its lines do not wrap.
pub fn page(view: &ClusterView, width: Option<usize>) -> String {
    if view.members.is_empty() {
        let health = if view.is_denied { "access denied" } else { view.health.as_str() };
        return format!("{health}\n{}", view.concern_lines(width));
    }
    let mut rows: Vec<Vec<String>> = view.members.iter().map(row).collect();
    let mut columns = COLUMNS.to_vec();
    // The zone comes last, so that scripts find the other columns in their places.
    if view.members.iter().any(|member| member.zone.is_some()) {
        columns.push(Column::Left("zone"));
        for (row, member) in rows.iter_mut().zip(&view.members) {
            row.push(member.zone.clone().unwrap_or("-".into()));
        }
    }
    let tables = member_table(view, &columns, rows, &LEAST, width) + &database_table(view, width);
    let gap = if view.conditions.is_empty() { "" } else { "\n" };
    let mut links = view.source().map(|source| source.line() + "\n").unwrap_or_default();
    for (id, replica) in view.redis_replicas() {
        let (address, state) = (&replica.address, replica.state());
        let lag = replica.lag_ms.map_or("unknown".into(), span);
        links += &format!("replica {address} of node {id}: {state}, lag {lag}\n");
    }
    format!("{}\n{links}\n{tables}{gap}{}", view.headline(), view.concern_lines(width))
}

/// The table with a row for each member. With several groups, the table of the groups precedes it,
/// and each row begins with its group.
pub fn member_table(
    view: &ClusterView,
    columns: &[Column],
    mut rows: Vec<Vec<String>>,
    least: &[&str],
    width: Option<usize>,
) -> String {
    if view.groups.is_empty() {
        return fitting_table(columns, &rows, least, width);
    }
    for (row, member) in rows.iter_mut().zip(&view.members) {
        row.insert(0, member.group.unwrap_or_default().to_string());
    }
    let columns = [&[Column::Right("group")], columns].concat();
    group_table(&view.groups, width) + "\n" + &fitting_table(&columns, &rows, least, width)
}

fn row(member: &Member) -> Vec<String> {
    let text = |name| member.report.as_ref().map_or("-", |report| report.text(name)).to_owned();
    let number = |name| member.report.as_ref().and_then(|report| report.number(name));
    let or_dash = |text: Option<String>| text.unwrap_or("-".into());
    let full = if text("aof_last_write_status") == "err" { " full" } else { "" };
    vec![
        member.id.to_string(),
        member.address.clone(),
        member.role().into(),
        member.vote().map_or("-", |is_voter| if is_voter { "yes" } else { "no" }).into(),
        text("raft_current_term"),
        text("raft_applied_index"),
        or_dash(member.lag.map(|lag| lag.to_string())),
        or_dash(number("raft_lag_ms").map(span)),
        or_dash(number("dir_bytes").map(|bytes| size(bytes) + full)),
        text("nodesync_version"),
        text("feature_level"),
        or_dash(number("uptime_in_seconds").map(|seconds| span(seconds * 1000))),
        member.contact(),
    ]
}

/// The state as one line of JSON. What is not known is null.
pub fn json(view: &ClusterView) -> String {
    let leader = view.leader.map_or("null".into(), |leader| leader.to_string());
    let concerns: Vec<String> = view.concerns().iter().map(|text| quoted(text)).collect();
    let conditions: serde_json::Value = view.conditions.iter().map(Condition::json).collect();
    let members: Vec<String> = view.members.iter().map(json_member).collect();
    let groups = match view.groups.iter().map(json_group).collect::<Vec<_>>() {
        groups if groups.is_empty() => String::new(),
        groups => format!(", \"groups\": [{}]", groups.join(", ")),
    };
    let source = view.source().map(|it| format!(", \"source\": {}", it.json())).unwrap_or_default();
    let of_replica = |(id, replica): (u32, ReplicaReport)| {
        let mut object = replica.json();
        object["node"] = id.into();
        object
    };
    let replicas = match Vec::from_iter(view.redis_replicas().into_iter().map(of_replica)) {
        replicas if replicas.is_empty() => String::new(),
        replicas => format!(", \"redis_replicas\": {}", serde_json::Value::from(replicas)),
    };
    let databases = json_databases(view);
    format!(
        "{{\"health\": {}, \"cluster\": {}, \"cluster_id\": {}, \"leader\": {leader}, \
         \"concerns\": [{}], \"members\": [{}]{groups}{source}{replicas}, \
         \"databases\": {databases}, \"conditions\": {conditions}}}\n",
        quoted(view.health.as_str()),
        quoted(&view.name),
        quoted(&view.id),
        concerns.join(", "),
        members.join(", ")
    )
}

fn json_group(group: &GroupReport) -> String {
    let ranges = |slots: &SlotSet| slots.ranges().map(|it| [it.first, it.last]).collect::<Vec<_>>();
    let group = serde_json::json!({
        "id": group.number,
        "state": group.state,
        "slots": ranges(&group.slots),
        "keys": group.keys,
        "leader": group.leader,
        "moving": ranges(&group.moving),
        "to": group.to,
        "note": group.note,
        "bytes_per_second": group.bytes_per_second,
        "seconds_left": group.seconds_left,
        "transactions_in_doubt": group.in_doubt,
        "restored_empty": ranges(&group.restored_empty),
    });
    group.to_string()
}

fn json_member(member: &Member) -> String {
    let report = member.report.as_ref();
    let number = |name, value: Option<u64>| {
        format!("\"{name}\": {}", value.map_or("null".into(), |value| value.to_string()))
    };
    let field = |name, of: &str| number(name, report.and_then(|report: &Report| report.number(of)));
    let text = |name, of| {
        let value = report.map_or("null".into(), |report| quoted(report.text(of)));
        format!("\"{name}\": {value}")
    };
    let full = report.map_or("null".into(), |report| {
        (report.text("aof_last_write_status") == "err").to_string()
    });
    let fields = [
        format!("\"id\": {}, \"address\": {}", member.id, quoted(&member.address)),
        format!("\"answers\": {}, \"heard\": {}", report.is_some(), member.is_heard),
        format!("\"voter\": {}", member.vote().map_or("null".into(), |it| it.to_string())),
        text("role", "raft_role"),
        field("term", "raft_current_term"),
        field("applied_index", "raft_applied_index"),
        number("lag_entries", member.lag),
        field("lag_ms", "raft_lag_ms"),
        field("disk_bytes", "dir_bytes"),
        format!("\"disk_full\": {full}"),
        text("version", "nodesync_version"),
        field("feature_level", "feature_level"),
        field("uptime_s", "uptime_in_seconds"),
        number("heard_ms", member.heard_ms),
        format!("\"standby\": {}", member.is_standby),
        format!("\"zone\": {}", member.zone.as_deref().map_or("null".into(), quoted)),
    ];
    let group = member.group.map_or(String::new(), |group| format!(", \"group\": {group}"));
    format!("{{{}{group}}}", fields.join(", "))
}
