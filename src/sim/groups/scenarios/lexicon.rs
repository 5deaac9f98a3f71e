//! The scenario of synonyms, dictionaries and FT.ADD at groups that lag behind the metadata group.

use std::time::Duration;

use super::stage::{A, B, C, follower};
use crate::groups::federation::Federation;
use crate::stage::SERVICE_MAX;

impl Federation {
    /// All groups begin at level 8. A keeps the metadata, and is upgraded first.
    pub(super) fn share_the_lexicon(&mut self) {
        self.expect(A, "FT.CREATE all PREFIX 1 d: SCHEMA t TEXT", "OK");
        self.expect(C, "HSET d:0{a} t boy; HSET d:1{b} t child; HSET d:2{c} t boy", "1");
        self.raise_to_newest(A);
        for newer in [
            "FT.SYNUPDATE all g boy child",
            "FT.ALTER all SCHEMA ADD name TEXT PHONETIC dm:en",
            "FT.DICTADD terms bog",
            "FT.SUGADD names{c} boy 1",
        ] {
            self.expect(A, newer, "ERR");
        }
        self.expect(C, "FT.SEARCH all boy LIMIT 0 0", "[2]");
        self.raise_to_newest(B);
        self.raise_to_newest(C);

        // C gets these requests before it has heard of the changes.
        self.cut(A, C, SERVICE_MAX);
        self.expect(A, "FT.SYNUPDATE all g boy child; FT.DICTADD terms bog", "1");
        self.expect(A, "FT.CREATE new PREFIX 1 d:8 SCHEMA t TEXT", "OK");
        let pending = [
            ("FT.SEARCH all boy LIMIT 0 0", "[3]"),
            ("FT.SPELLCHECK all bog TERMS EXCLUDE terms", "[]"),
            ("FT.ADD new d:8{c} 1 PAYLOAD p FIELDS t x; FT.DEL new d:8{c}", "1"),
        ]
        .map(|(lines, reply)| (self.send_lines(follower(C), lines), reply));
        self.pass(Duration::from_millis(100));
        self.links.cuts.clear();
        self.lose_messages(A, C);
        for (request, reply) in &pending {
            self.expect_reply(request, reply);
        }

        self.expect(A, "FT.SUGADD names{c} boy 1; FT.SUGADD names{c} Boy 1", "2");
        self.move_tag(C, C, B);
        self.expect(C, "FT.SUGDEL names{c} boy; FT.SUGLEN names{c}", "1");
    }
}
