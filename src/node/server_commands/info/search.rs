//! The section Search of INFO. Tools for RediSearch read it, so it has those of RediSearch's fields
//! for which this node has a figure.

use nodesync_protocol::MODULES;
use nodesync_raft::replica::Status;

use super::{indexes, line};
use crate::state::shared::Shared;

/// The fields that show a setting, each with the name of that setting.
const SETTINGS: [(&str, &str); 8] = [
    ("search_minimal_term_prefix", "search-min-prefix"),
    ("search_minimal_stem_length", "search-min-stem-len"),
    ("search_maximal_prefix_expansions", "search-max-prefix-expansions"),
    ("search_query_timeout_ms", "search-timeout"),
    ("search_timeout_policy", "search-on-timeout"),
    ("search_cursor_max_idle_time", "search-cursor-max-idle"),
    ("search_max_search_results", "search-max-search-results"),
    ("search_max_aggregate_results", "search-max-aggregate-results"),
];

/// Appends the section Search.
pub fn section(shared: &Shared, status: &Status, out: &mut String) {
    if let Some(module) = MODULES.iter().find(|module| module.name == "search") {
        let number = module.version_in(&shared.server_info.version);
        let (major, minor, patch) = (number / 10_000, number / 100 % 100, number % 100);
        line(out, "search_version", format!("{major}.{minor}.{patch}"));
    }
    indexes(shared, status, out);
    let catalog = shared.store.catalog();
    for kind in ["Text", "Numeric", "Tag", "Geo", "Vector", "Geoshape"] {
        let mut counts = [(kind, 0), ("Sortable", 0), ("NoIndex", 0)];
        for definition in catalog.definitions() {
            let fields = definition.fields.iter();
            for field in fields.filter(|field| field.kind.name().eq_ignore_ascii_case(kind)) {
                counts[0].1 += 1;
                counts[1].1 += usize::from(field.is_sortable);
                counts[2].1 += usize::from(!field.is_indexed);
            }
        }
        let shown = counts.iter().filter(|(_, count)| *count > 0);
        let shown: Vec<String> = shown.map(|(name, count)| format!("{name}={count}")).collect();
        if !shown.is_empty() {
            line(out, &format!("search_fields_{}", kind.to_ascii_lowercase()), shown.join(","));
        }
    }
    line(out, "search_global_total", shared.search.cursors.lock().owners().len());
    for (field, setting) in SETTINGS {
        line(out, field, shared.server_info.config.get(setting));
    }
}
