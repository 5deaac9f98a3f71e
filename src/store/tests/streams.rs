//! The work that commands on streams count, which decides the results of transactions.

use nodesync_base::types::{Level, Outcome};

use crate::Writer;
use crate::testing::requests::{raise_level, run};

#[test]
fn a_claim_counts_all_pending_entries_of_its_group_only_at_released_levels() {
    let work_of_claim = |level, pending: usize| {
        let mut writer = Writer::new();
        raise_level(&mut writer, level);
        run(&mut writer, "XGROUP CREATE s g 0 MKSTREAM");
        (0..pending).for_each(|_| _ = run(&mut writer, "XADD s * job some-text"));
        run(&mut writer, "XREADGROUP GROUP g c STREAMS s >");
        writer.store().counters.take_work();
        let claim = "XREADGROUP GROUP g c CLAIM 3600000 STREAMS s >";
        assert_eq!(run(&mut writer, claim), Outcome::Nil);
        writer.store().counters.take_work()
    };
    // 128 units for each pending entry.
    assert_eq!(work_of_claim(Level(10), 1_600) - work_of_claim(Level(10), 800), 800 * 128);
    assert_eq!(work_of_claim(Level::NEWEST, 1_600), work_of_claim(Level::NEWEST, 800));
}
