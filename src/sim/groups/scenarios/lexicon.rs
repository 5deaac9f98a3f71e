//! The scenario of synonyms, dictionaries and FT.ADD at groups that lag behind the metadata group.

use std::time::Duration;

use super::means::{A, B, C, move_tag};
use super::tenants::raise_to_newest;
use crate::groups::stage::{ClusterStage, follower};
use crate::stage::SERVICE_MAX;

/// All groups begin at level 8. A keeps the metadata, and is upgraded first.
pub(super) fn share_the_lexicon(stage: &mut ClusterStage) {
    stage.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA t TEXT", "OK");
    stage.expect(C, "HSET d:0{a} t boy; HSET d:1{b} t child; HSET d:2{c} t boy", "1");
    raise_to_newest(stage, A);
    for newer in [
        "FT.SYNUPDATE all g boy child",
        "FT.ALTER all SCHEMA ADD name TEXT PHONETIC dm:en",
        "FT.DICTADD terms bog",
        "FT.SUGADD names{c} boy 1",
    ] {
        stage.expect(A, newer, "ERR");
    }
    stage.expect(C, "FT.SEARCH all boy LIMIT 0 0", "[2]");
    raise_to_newest(stage, B);
    raise_to_newest(stage, C);

    // C gets these requests before it has heard of the changes.
    stage.cut(A, C, SERVICE_MAX);
    stage.expect(A, "FT.SYNUPDATE all g boy child; FT.DICTADD terms bog", "1");
    stage.expect(A, "FT.CREATE new PREFIX 1 d:8 SCHEMA t TEXT", "OK");
    let pending = [
        ("FT.SEARCH all boy LIMIT 0 0", "[3]"),
        ("FT.SPELLCHECK all bog TERMS EXCLUDE terms", "[]"),
        ("FT.ADD new d:8{c} 1 PAYLOAD p FIELDS t x; FT.DEL new d:8{c}", "1"),
    ]
    .map(|(lines, reply)| (stage.send_lines(follower(C), lines), reply));
    stage.pass(Duration::from_millis(100));
    stage.cluster.groups.network.end_cuts();
    stage.lose_messages(A, C);
    for (request, reply) in &pending {
        stage.expect_reply(request, reply);
    }

    stage.expect(A, "FT.SUGADD names{c} boy 1; FT.SUGADD names{c} Boy 1", "2");
    move_tag(stage, C, C, B);
    stage.expect(C, "FT.SUGDEL names{c} boy; FT.SUGLEN names{c}", "1");
}
