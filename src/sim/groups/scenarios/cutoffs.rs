//! The scenario of TEMPORARY and SKIPINITIALSCAN at groups whose clocks differ by an hour.

use super::keys::HOUR_MS;
use super::stage::{A, C};
use crate::groups::federation::Federation;
use crate::stage::SERVICE_MAX;

impl Federation {
    /// The clocks of B first lag behind those of the metadata group A, and then run ahead.
    pub(super) fn cut_off_with_skewed_clocks(&mut self) {
        for shift_ms in [-HOUR_MS, 2 * HOUR_MS] {
            self.shift_clocks(shift_ms);
            self.expect(C, "FT.CREATE i TEMPORARY 1000 PREFIX 1 d: SCHEMA t TEXT", "OK");
            self.expect(C, "HSET d:0{a} t boy; HSET d:0{b} t boy; HSET d:0{c} t boy", "1");
            self.expect(C, "FT.SYNUPDATE i g SKIPINITIALSCAN boy child", "OK");
            self.expect(C, "FT.SEARCH i child LIMIT 0 0", "[0]");
            self.expect(
                C,
                "HSET d:1{a} t boy; HSET d:1{b} t boy; FT.ADD i d:1{c} 1 FIELDS t boy",
                "OK",
            );
            self.expect(C, "FT.SEARCH i child LIMIT 0 0", "[3]");

            self.expect(C, "FT.DROPINDEX i; HSET d:1{b} t new; HSET d:2{c} t new", "1");
            self.await_deletion();
            self.expect(C, "EXISTS d:0{a} d:0{b} d:0{c} d:1{a} d:1{c}", "0");
            self.expect(C, "EXISTS d:1{b} d:2{c}", "2");

            self.expect(C, "FT.CREATE i TEMPORARY 1 PREFIX 1 d: SCHEMA t TEXT", "OK");
            self.run_to("the index expires", |it| {
                it.ownership.states[A].store().catalog().get(b"i").is_none()
            });
            self.expect(C, "HSET d:3{b} t new; HSET d:3{c} t new", "1");
            self.await_deletion();
            self.expect(C, "EXISTS d:1{b} d:2{c}", "0");
            self.expect(C, "DEL d:3{b} d:3{c}", "2");
        }
        self.shift_clocks(-HOUR_MS);
    }

    fn await_deletion(&mut self) {
        let is_done =
            |it: &Federation| it.ownership.states[A].store().catalog().leases().is_empty();
        self.wait("the documents of a dropped index are deleted", SERVICE_MAX, is_done);
    }
}
