//! The scenario of TEMPORARY and SKIPINITIALSCAN at groups whose clocks differ by an hour.

use super::keys::{HOUR_MS, shift_clocks};
use super::means::{A, C};
use crate::groups::stage::ClusterStage;
use crate::stage::SERVICE_MAX;

/// The clocks of B first lag behind those of the metadata group A, and then run ahead.
pub(super) fn cut_off_with_skewed_clocks(stage: &mut ClusterStage) {
    for shift_ms in [-HOUR_MS, 2 * HOUR_MS] {
        shift_clocks(stage, shift_ms);
        stage.expect(C, "FT.CREATE i TEMPORARY 1000 PREFIX 1 d: SCHEMA t TEXT", "OK");
        stage.expect(C, "HSET d:0{a} t boy; HSET d:0{b} t boy; HSET d:0{c} t boy", "1");
        stage.expect(C, "FT.SYNUPDATE i g SKIPINITIALSCAN boy child", "OK");
        stage.expect(C, "FT.SEARCH i child LIMIT 0 0", "[0]");
        stage.expect(
            C,
            "HSET d:1{a} t boy; HSET d:1{b} t boy; FT.ADD i d:1{c} 1 FIELDS t boy",
            "OK",
        );
        stage.expect(C, "FT.SEARCH i child LIMIT 0 0", "[3]");

        stage.expect(C, "FT.DROPINDEX i; HSET d:1{b} t new; HSET d:2{c} t new", "1");
        await_deletion(stage);
        stage.expect(C, "EXISTS d:0{a} d:0{b} d:0{c} d:1{a} d:1{c}", "0");
        stage.expect(C, "EXISTS d:1{b} d:2{c}", "2");

        stage.expect(C, "FT.CREATE i TEMPORARY 1 PREFIX 1 d: SCHEMA t TEXT", "OK");
        stage.run_to("the index expires", |it| {
            it.committed()[A].store().catalog().get(b"i").is_none()
        });
        stage.expect(C, "HSET d:3{b} t new; HSET d:3{c} t new", "1");
        await_deletion(stage);
        stage.expect(C, "EXISTS d:1{b} d:2{c}", "0");
        stage.expect(C, "DEL d:3{b} d:3{c}", "2");
    }
    shift_clocks(stage, -HOUR_MS);
}

fn await_deletion(stage: &mut ClusterStage) {
    let is_done = |it: &ClusterStage| it.committed()[A].store().catalog().leases().is_empty();
    stage.wait("the documents of a dropped index are deleted", SERVICE_MAX, is_done);
}
