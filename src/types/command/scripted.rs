//! What scripts leave in the log, and its byte form. The log holds no call of a script, only its
//! effects: `service/scripts/mod.rs` says why.

use bytes::BufMut;

use super::codec::{put_names, put_watched, take_list, take_watched};
use super::{Command, KeyState};
use crate::codec::{ByteForm, Malformed, Reader, put_bytes};
use crate::types::libraries::LibraryEffects;

/// An operation of the store on behalf of scripts.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scripted<'a> {
    /// → `Done`, or `Nil` and nothing is done if a key that the scripts have touched has changed
    /// since. The encoded commands are one moment for every reader. The same holds for
    /// the `libraries`, if functions were among the scripts
    Effects {
        watched: Vec<(&'a [u8], KeyState)>,
        commands: &'a [u8],
        libraries: Option<Box<LibraryEffects>>,
    },
    /// → `Done`, and no change. At the head of a batch it asks the leader to hold back other writes
    /// to these keys for a moment. Without keys it ends that moment
    Claim { keys: Vec<&'a [u8]> },
    /// → `Done`, and no change. At the head of a batch it asks the leader to hold back other writes
    /// to these keys, or without keys all writes, for up to this time. A time of 0 ends the claim
    LongClaim { keys: Vec<&'a [u8]>, millis: u32 },
    /// → `Done`. Each node tells its own listeners
    Publish { is_sharded: bool, channel: &'a [u8], message: &'a [u8] },
    /// → `Done`. A text that `is_kept` stays until `Flush`; others give way to newer ones
    Load { sha: &'a [u8], text: &'a [u8], is_kept: bool },
    /// → `Done`. All texts are forgotten
    Flush,
}

mod tag {
    pub const EFFECTS: u8 = 0;
    pub const CLAIM: u8 = 1;
    pub const PUBLISH: u8 = 2;
    pub const LOAD: u8 = 3;
    pub const FLUSH: u8 = 4;
    pub const EFFECTS_OF_FUNCTIONS: u8 = 50;
    pub const LONG_CLAIM: u8 = 60;
}

impl<'a> Scripted<'a> {
    /// See [`Command::grows`].
    pub fn grows(&self) -> bool {
        match self {
            Scripted::Effects { libraries: Some(it), .. } if it.allows_oom => false,
            Scripted::Effects { libraries: Some(it), .. } if it.adds_library() => true,
            Scripted::Effects { commands, .. } => Command::any_grows(commands),
            Scripted::Load { .. } => true,
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => false,
            Scripted::Publish { .. } | Scripted::Flush => false,
        }
    }

    /// See [`Command::for_each_key`].
    pub fn for_each_key(&self, see: &mut dyn FnMut(&'a [u8])) {
        match self {
            // A script watches each key that it writes, too.
            Scripted::Effects { watched, .. } => watched.iter().for_each(|(key, _)| see(key)),
            Scripted::Claim { keys } | Scripted::LongClaim { keys, .. } => {
                keys.iter().for_each(|key| see(key))
            }
            Scripted::Publish { .. } | Scripted::Load { .. } | Scripted::Flush => {}
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Scripted::Effects { watched, commands, libraries } => {
                out.put_u8(libraries.as_ref().map_or(tag::EFFECTS, |_| tag::EFFECTS_OF_FUNCTIONS));
                put_watched(out, watched);
                put_bytes(out, commands);
                libraries.iter().for_each(|libraries| libraries.put(out));
            }
            Scripted::Claim { keys } => {
                out.put_u8(tag::CLAIM);
                put_names(out, keys);
            }
            Scripted::LongClaim { keys, millis } => {
                out.put_u8(tag::LONG_CLAIM);
                put_names(out, keys);
                out.put_u32_le(*millis);
            }
            Scripted::Publish { is_sharded, channel, message } => {
                out.extend([tag::PUBLISH, u8::from(*is_sharded)]);
                put_bytes(out, channel);
                put_bytes(out, message);
            }
            Scripted::Load { sha, text, is_kept } => {
                out.extend([tag::LOAD, u8::from(*is_kept)]);
                put_bytes(out, sha);
                put_bytes(out, text);
            }
            Scripted::Flush => out.put_u8(tag::FLUSH),
        }
    }

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Scripted<'a>, Malformed> {
        Ok(match reader.u8("tag of a script's command")? {
            tag @ (tag::EFFECTS | tag::EFFECTS_OF_FUNCTIONS) => {
                let (watched, commands) = (take_watched(reader)?, reader.bytes("commands")?);
                let libraries =
                    (tag != tag::EFFECTS).then(|| ByteForm::take(reader)).transpose()?;
                Scripted::Effects { watched, commands, libraries }
            }
            tag::CLAIM => Scripted::Claim { keys: take_list(reader)? },
            tag::LONG_CLAIM => Scripted::LongClaim {
                keys: take_list(reader)?,
                millis: reader.u32("time of a claim")?,
            },
            tag::PUBLISH => Scripted::Publish {
                is_sharded: reader.bool("kind of a channel")?,
                channel: reader.bytes("channel")?,
                message: reader.bytes("message")?,
            },
            tag::LOAD => Scripted::Load {
                is_kept: reader.bool("kind of a script")?,
                sha: reader.bytes("name of a script")?,
                text: reader.bytes("script")?,
            },
            tag::FLUSH => Scripted::Flush,
            _ => return Err(Malformed("tag of a script's command")),
        })
    }

    /// The keys of a claim, if `encoded` begins with one.
    pub(super) fn claim_in(encoded: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        take_list(&mut Reader::new(encoded.strip_prefix(&[tag::CLAIM])?)).ok()
    }

    /// The keys and the milliseconds of a long claim, if `encoded` begins with one.
    pub(super) fn long_claim_in(encoded: &'a [u8]) -> Option<(Vec<&'a [u8]>, u32)> {
        let reader = &mut Reader::new(encoded.strip_prefix(&[tag::LONG_CLAIM])?);
        take_list(reader).ok().zip(reader.u32("time of a claim").ok())
    }
}
