//! Control records: the heads of a [`Proposal`](super::Proposal) that address the replica itself.
//!
//! A list of members changes the quorum, and a claim asks the leader to hold back other proposals.
//! Delegated calls are for the leader's scripts, which replace them before they enter the log.
//! All other bytes of a proposal are opaque to the replica. The store applies control records too,
//! so `commands` has an operation with the same bytes for each.
//!
//! Every proposal is checked for them, and nearly every check ends at the first byte.

use super::Members;
use crate::codec::{BorrowedForm, Reader};

/// The first byte of a list of members.
pub const MEMBERS: u8 = 35;

/// The first bytes of a claim. Its keys follow.
pub const CLAIM: [u8; 2] = [48, 1];

/// The first bytes of a long claim. Its keys and its milliseconds follow.
pub const LONG_CLAIM: [u8; 2] = [CLAIM[0], 60];

/// The first bytes of the result of delegated calls. Their replies follow.
pub const REPLIES: [u8; 2] = [CLAIM[0], 61];

/// The entry of delegated calls that are not done.
pub const RETURNED: [u8; 2] = [CLAIM[0], 62];

/// The first bytes of delegated calls. No operation has them, because they never enter the log.
pub const DELEGATED: [u8; 2] = [CLAIM[0], 63];

/// The encoded calls of a delegated proposal.
pub fn delegated_in(commands: &[u8]) -> Option<&[u8]> {
    commands.strip_prefix(&DELEGATED)
}

/// True if a proposal may begin or end a claim, or hold delegated calls.
pub fn is_claim_or_delegation(commands: &[u8]) -> bool {
    matches!(commands.first_chunk::<2>(), Some(&(CLAIM | LONG_CLAIM | DELEGATED)))
}

/// True if a proposal holds nothing but a short claim, or the end of one.
pub fn is_lone_claim(commands: &[u8]) -> bool {
    let Some(mut reader) = commands.strip_prefix(&CLAIM).map(Reader::new) else { return false };
    Vec::<&[u8]>::decode(&mut reader).is_ok() && reader.is_empty()
}

/// Appends the record that brings these members.
pub fn put_members(out: &mut Vec<u8>, members: &Members) {
    out.push(MEMBERS);
    members.encode(out);
}

/// Appends a claim of these keys. Without keys it ends the node's claim.
pub fn put_claim(out: &mut Vec<u8>, keys: &Vec<&[u8]>) {
    out.extend(CLAIM);
    keys.encode(out);
}

/// Appends a long claim of these keys, or without keys of everything. A time of 0 ends the claim.
pub fn put_long_claim(out: &mut Vec<u8>, keys: &Vec<&[u8]>, millis: u32) {
    out.extend(LONG_CLAIM);
    keys.encode(out);
    millis.encode(out);
}

/// The members that a proposal brings, if it brings nothing else.
pub fn members_in(commands: &[u8]) -> Option<Members> {
    let mut reader = Reader::new(commands.strip_prefix(&[MEMBERS])?);
    Members::decode(&mut reader).ok().filter(|_| reader.is_empty())
}

/// The keys of the claim at the head of a proposal.
pub fn claim_in(commands: &[u8]) -> Option<Vec<&[u8]>> {
    Vec::decode(&mut Reader::new(commands.strip_prefix(&CLAIM)?)).ok()
}

/// The keys and milliseconds of the long claim at the head of a proposal.
pub fn long_claim_in(commands: &[u8]) -> Option<(Vec<&[u8]>, u32)> {
    BorrowedForm::decode(&mut Reader::new(commands.strip_prefix(&LONG_CLAIM)?)).ok()
}
