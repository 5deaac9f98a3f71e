//! The encodings of the parts of a stream that commands hold.

use crate::codec::byte_form;
use crate::commands::prelude::*;
use crate::values::{Group, Pending, Step, StreamId};

byte_form!(struct StreamId { ms, seq });
owned_form!(StreamId);
borrowed_form!(struct Group { last, read });
borrowed_form!(struct Pending<'a> { owner, time, count });

borrowed_form!(enum Step<'a> {
    0 Begin,
    1 Add { id, words },
    2 Keep { count },
    3 Delete { id },
    4 SetHead { last, added, deleted },
    5 Configure { seconds, count },
    6 SetGroup { group, place, is_new },
    7 RemoveGroup { group },
    8 AddConsumer { group, consumer },
    9 RemoveConsumer { group, consumer },
    10 SetPending { group, id, pending },
    11 RemovePending { group, id },
});
