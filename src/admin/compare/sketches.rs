//! Compares a filter or a sketch of NodeSync with one of Redis.
//!
//! The two hash differently, and neither can list its items. So the same commands leave different
//! bytes, and false positives change even a filter's count and size. Only the figures that no hash
//! function affects can prove a difference, and nothing can prove equality.

use nodesync_client::Reply;

use super::side::{Pair, Request};
use crate::admin::Failure;
use crate::admin::reply::{field, number};

/// Each type with the command that describes a value, and those figures in its reply.
const FIGURES: [(&str, &str, &[&str]); 5] = [
    ("MBbloom--", "BF.INFO", &["Expansion rate", "Capacity"]),
    ("MBbloomCF", "CF.INFO", &["Number of buckets", "Bucket size", "Max iterations"]),
    ("CMSk-TYPE", "CMS.INFO", &["width", "depth", "count"]),
    ("TopK-TYPE", "TOPK.INFO", &["k", "width", "depth"]),
    ("TDIS-TYPE", "TDIGEST.INFO", &["Compression", "Observations"]),
];

/// The difference in words, if one is certain. Otherwise the key counts as unverified.
pub fn difference(pair: &mut Pair, key: &[u8]) -> Result<Option<String>, Failure> {
    let type_name = pair.sides[0].ask(Request::new("TYPE", key))?;
    let known = FIGURES.iter().find(|(name, ..)| type_name == Reply::Simple((*name).into()));
    if let Some((_, command, figures)) = known {
        let [first, second] = pair.ask(Request::new(command, key))?;
        let differs = |name: &str| number(field(&first, name)) != number(field(&second, name));
        for name in *figures {
            // One of two Bloom filters may have grown a few items earlier.
            let has_grown_apart = *name == "Capacity" && differs("Number of filters");
            if differs(name) && !has_grown_apart {
                return Ok(Some(format!("`{name}` of {command} differs")));
            }
        }
    }
    pair.unverified.get_or_insert_with(|| (0, key.to_vec())).0 += 1;
    Ok(None)
}
