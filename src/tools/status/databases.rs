//! The sizes and the quotas of a cluster's databases. A quota holds in each group, so each group
//! has its own rows.

use nodesync_base::types::size;
use nodesync_node::health::DatabaseReport;
use serde_json::Value;

use super::view::{ClusterView, latest_report};
use crate::tools::table::{Column, fitting_table};

const COLUMNS: [Column; 5] = [
    Column::Right("group"),
    Column::Right("database"),
    Column::Right("keys"),
    Column::Right("size"),
    Column::Right("quota"),
];

/// The databases of each group, as its most advanced member reports them.
fn databases(view: &ClusterView) -> Vec<(Option<u32>, DatabaseReport)> {
    let mut all = Vec::new();
    for members in view.members.chunk_by(|one, next| one.group == next.group) {
        let databases = latest_report(members).map(DatabaseReport::all_of).unwrap_or_default();
        all.extend(databases.into_iter().map(|database| (members[0].group, database)));
    }
    all
}

/// A table for a terminal of `width` columns, after an empty line. Empty without any database.
pub fn database_table(view: &ClusterView, width: Option<usize>) -> String {
    let skipped = usize::from(view.groups.is_empty());
    let row = |(group, database): (Option<u32>, DatabaseReport)| {
        let DatabaseReport { number, keys, bytes, quota, .. } = database;
        let quota = if quota == 0 { "-".into() } else { size(quota) };
        let group = group.unwrap_or_default().to_string();
        [group, number.to_string(), keys.to_string(), size(bytes), quota][skipped..].to_vec()
    };
    let rows: Vec<Vec<String>> = databases(view).into_iter().map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", fitting_table(&COLUMNS[skipped..], &rows, &[], width))
}

/// The same rows as JSON.
pub fn json_databases(view: &ClusterView) -> Value {
    let object = |(group, database): (Option<u32>, DatabaseReport)| {
        let mut object = database.json();
        if let Some(group) = group {
            object["group"] = group.into();
        }
        object
    };
    databases(view).into_iter().map(object).collect()
}
