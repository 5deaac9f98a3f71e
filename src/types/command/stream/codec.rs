//! The byte form of commands on streams: a part of the log's format, like that of all commands.

use super::{
    Claim, Claimant, Delivered, Kept, NewId, Once, ReadFrom, Recount, References, StreamChange,
    StreamEdit, StreamQuery, StreamRead, StreamSource, Trim,
};
use crate::codec::{BorrowedForm, Malformed, Reader, borrowed_form, byte_form};
use crate::types::UnixTime;
use crate::values::{Group, Pending, Step, StreamId};

byte_form!(struct StreamId { ms, seq });

impl BorrowedForm<'_> for UnixTime {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<UnixTime, Malformed> {
        reader.u64("time").map(UnixTime)
    }
}

borrowed_form!(struct StreamId { ms, seq });
borrowed_form!(struct Group { last, read });
borrowed_form!(struct Pending<'a> { owner, time, count });
borrowed_form!(enum NewId { 0 Any, 1 Within(ms), 2 Exact(id) });
borrowed_form!(struct Trim { kept, step, limit, references });
borrowed_form!(enum Kept { 0 Newest(count), 1 From(id) });
borrowed_form!(enum References { 0 Keep, 1 Delete, 2 Acknowledged });
borrowed_form!(struct Once<'a> { producer, message });
borrowed_form!(struct Claimant<'a> { group, consumer });
borrowed_form!(enum Recount { 0 Lower, 1 Keep, 2 To(count) });
borrowed_form!(enum Delivered { 0 Ago(millis), 1 At(time) });
borrowed_form!(struct Claim<'a> { by, idle_min, only_ids, delivered, count });
borrowed_form!(enum ReadFrom { 0 Behind(id), 1 New, 2 Last });
borrowed_form!(struct StreamSource<'a> { key, from });
borrowed_form!(struct StreamRead<'a> { at, sources, count, reader, needs_ack });
borrowed_form!(struct StreamEdit<'a> { at, change });

borrowed_form!(enum StreamChange<'a> {
    0 Add { id, words, only_existing, trim, once },
    1 Trim(trim),
    2 Delete { ids },
    3 DeleteEach { ids, references, group },
    4 SetHead { last, added, deleted },
    5 Configure { seconds, count },
    6 CreateGroup { group, last, read, makes_stream },
    7 MoveGroup { group, last, read },
    8 DestroyGroup { group },
    9 CreateConsumer(claimant),
    10 DeleteConsumer(claimant),
    11 Deliver { to, behind, count, needs_ack },
    12 Acknowledge { group, ids },
    13 Release { group, ids, recount, force },
    14 Claim { claim, ids, force, last },
    15 ClaimFrom { claim, start, count },
    16 Step(step),
});

borrowed_form!(enum StreamQuery<'a> {
    0 Length,
    1 Range { start, end, is_reversed, count },
    2 Behind(id),
    3 Undelivered { group },
    4 PendingSummary { group },
    5 Pending { group, owner, start, end, count, idle_min },
    6 Describe { full },
    7 Groups,
    8 Consumers { group },
});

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
