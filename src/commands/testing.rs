//! The surroundings of an FT command, for tests without a node.

use nodesync_search::aggregate::CursorOwner;
use nodesync_search::{Cursors, Index, KeyScope};

use crate::{IndexShard, SearchCaller};

/// A client at a node without cursors. A cursor that it opens is lost.
pub fn caller(is_resp3: bool) -> SearchCaller<'static> {
    SearchCaller {
        is_resp3,
        announces_redis_8: false,
        cursor_owner: &|index| CursorOwner { user: "default".into(), index: index.to_vec().into() },
        cursors: &|| Box::new(Box::new(Cursors::new(0, usize::MAX))),
        now_ms: &|| 0,
    }
}

/// A complete index at a node without cursors.
pub fn shard<'a>(index: &'a Index, scope: &'a KeyScope<'a>) -> IndexShard<'a> {
    IndexShard {
        latest: Default::default(),
        index,
        scope,
        progress: 1.0,
        failure: None,
        cursors: &|| Box::new(Box::new(Cursors::new(0, usize::MAX))),
    }
}
