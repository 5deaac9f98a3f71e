//! During a rolling upgrade, a Raft group may be unable to read the newest form of a request
//! between groups (a *call*). Its *feature level* says which forms all its members understand, and
//! `Rules` has that level's features. Callers always build the newest form, and accept the response
//! to either. This file converts a call before it is sent.

use nodesync_base::types::Rules;

use crate::wire::listen_calls::ListenCall;
use crate::wire::message::Call;

/// The form of a call that a group with these features can read. `rules` is lazy: most calls do not
/// need it.
pub fn downgrade(call: Call, rules: impl Fn() -> Rules) -> Call {
    match call {
        // `polls.rs` asks for the details.
        Call::DescribeInDetail(own) if !rules().has_description_details => Call::Describe(own),
        // The response then holds only the kinds of metadata (such as users) that all groups can
        // read.
        Call::WholeMetadata if !rules().serves_whole_metadata => Call::Metadata,
        // The listeners miss the classes of keyspace notifications in the upper bits.
        Call::Listen(ListenCall::SubkeyEvents { since, classes, millis })
            if !rules().serves_field_notifications =>
        {
            Call::Listen(ListenCall::Events { since, classes: classes as u16, millis })
        }
        call => call,
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Level;

    use super::*;

    #[test]
    fn a_call_keeps_its_form_from_the_level_that_knows_it() {
        let form = |call: &Call, level| downgrade(call.clone(), || Level(level).rules());
        let describe = Call::DescribeInDetail(None);
        assert!(matches!(form(&describe, 9), Call::Describe(None)));
        assert!(matches!(form(&describe, 10), Call::DescribeInDetail(None)));
        assert!(matches!(form(&Call::WholeMetadata, 8), Call::Metadata));
        assert!(matches!(form(&Call::WholeMetadata, 9), Call::WholeMetadata));
        let events = Call::Listen(ListenCall::SubkeyEvents { since: None, classes: 1, millis: 0 });
        assert!(matches!(form(&events, 8), Call::Listen(ListenCall::Events { classes: 1, .. })));
        assert!(matches!(form(&events, 9), Call::Listen(ListenCall::SubkeyEvents { .. })));
    }
}
