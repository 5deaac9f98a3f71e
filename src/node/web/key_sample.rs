//! `/api/sample?db=0` reports the largest keys and the memory by key prefix, from a sample of one
//! group's keys. `prefix`, in hexadecimal digits, limits the report to the keys that begin with it.
//! With `group`, a member of that group takes the sample.
//!
//! The report shows nothing that its user could not get by SCAN, MEMORY USAGE and TYPE. The page
//! does not send these commands, because MEMORY USAGE loads a cold value and counts as a use of its
//! key. This file reads only the records in this node's memory, without consensus.
//!
//! In the JSON, a name has one character for each byte, as the page keeps bytes.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_base::rng::Rng;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Database, KeyType, Record, Users};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{Records, memory_usage_of};
use nodesync_protocol::admission::{AdmissionError, admit};
use nodesync_protocol::{AclUser, ConnState, DenialReason};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Response;
use super::members::{self, MemberResponse, Visitor};
use super::request::Request;
use crate::server_commands::info::groups::groups;
use crate::state::shared::Shared;

/// A sample ends with this many keys, with this many bytes of their names, or after this time.
const KEYS_MAX: u64 = 20_000;
const NAME_BYTES_MAX: usize = 4 << 20;
const TIME_MAX: Duration = Duration::from_millis(250);

/// The first names of a slot show how many of its names fit the sample.
const PROBE_KEYS: usize = 16;

/// The most keys, and the most prefixes, of a report.
const LARGEST_MAX: usize = 50;
const PREFIXES_MAX: usize = 200;

/// A report cuts a name after this many bytes. No prefix is longer.
const SHOWN_BYTES_MAX: usize = 200;

/// No further member of another group is asked after this time.
const ASKING_MAX: Duration = Duration::from_secs(3);

/// Responds to a request whose login has been checked.
pub fn respond(shared: &Shared, visitor: Visitor<'_>) -> Response {
    match report(shared, visitor) {
        Ok(report) => Response::new("200 OK", "application/json", report),
        Err(refusal) => refusal,
    }
}

fn report(shared: &Shared, visitor: Visitor<'_>) -> Result<Vec<u8>, Response> {
    let request = visitor.request;
    let bad = |name| Response::text("400 Bad Request", format!("invalid {name}\n"));
    let database = Database(request.value("db").unwrap_or("0").parse().map_err(|_| bad("db"))?);
    let digits = request.value("prefix").unwrap_or_default();
    let prefix = from_hex(digits).ok_or_else(|| bad("prefix"))?;
    let rights = SampleRights::of(shared, request, database)?;
    // Users reach other groups a little later, or not at all during a partition. The asking node's
    // rights must count, so both nodes must agree on them.
    if request.value("rights").is_some_and(|digest| digest != rights.digest()) {
        return Err(Response::text("409 Conflict", "its users differ from this node's\n"));
    }
    let own = groups(shared).into_iter().find(|group| group.is_own);
    if let Some(group) = request.value("group") {
        let group: u32 = group.parse().map_err(|_| bad("group"))?;
        if own.as_ref().is_none_or(|own| own.number.0 != group) {
            let digest = rights.digest();
            let target = format!("/api/sample?db={database}&prefix={digits}&rights={digest}");
            return ask_group(shared, visitor, group, &target);
        }
    }
    // During a move of slots, two groups hold their keys. Only the owner counts them.
    let slots = own.map(|own| own.slots).unwrap_or_default();
    let sample = KeySample::take(shared, database, &slots, &rights);
    Ok(sample.report(&prefix, &rights).to_string().into_bytes())
}

/// The report of the first member of `group` that has one.
fn ask_group(
    shared: &Shared,
    visitor: Visitor<'_>,
    group: u32,
    target: &str,
) -> Result<Vec<u8>, Response> {
    let (began, of_group) = (Instant::now(), format!("{group}/"));
    let mut reason = b"no member answers\n".to_vec();
    let heard = members::heard(shared).into_iter().filter(|(name, _)| name.starts_with(&of_group));
    for (_, member) in heard.take_while(|_| began.elapsed() < ASKING_MAX) {
        // This node has checked the browser's `Host`. It names this node, not the member.
        let response = MemberResponse::get(shared, visitor, &member, "localhost", target);
        match response.and_then(|response| Ok((response.status, response.body(shared)?))) {
            Ok((200, report)) => return Ok(report),
            Ok((404, _)) => reason = b"its release is too old\n".to_vec(),
            Ok((_, text)) => reason = text,
            Err(error) => log::debug!(target: "NodeSync", "No sample from {member}: {error}"),
        }
    }
    Err(Response::text("502 Bad Gateway", reason))
}

/// The rights of a request's user in one database.
struct SampleRights(ConnState);

impl SampleRights {
    /// Refuses a user that may not select the database, list its keys, or measure any key.
    fn of(shared: &Shared, request: &Request, database: Database) -> Result<Self, Response> {
        let forbidden = |text: &str| Response::text("403 Forbidden", format!("{text}\n"));
        let name = request.login.as_ref().and_then(|(name, _)| str::from_utf8(name).ok());
        let name = name.filter(|name| !name.is_empty()).unwrap_or(Users::DEFAULT);
        let user = shared.server_info.access.users.get().get(name);
        let mut conn = ConnState::without_user(0, Arc::clone(&shared.server_info));
        conn.profile.user = AclUser::new(name, user.ok_or_else(|| forbidden("no such user"))?);
        (conn.profile.is_authenticated, conn.is_limited) = (true, true);
        conn.profile.database = database;
        let number = database.to_string();
        let needed: [&[&str]; 3] = [&["SELECT", &number], &["SCAN", "0"], &["MEMORY", "USAGE", ""]];
        // A connection begins in database 0 without SELECT.
        for words in needed.into_iter().skip(usize::from(database == Database::ZERO)) {
            let (bytes, spans) = Args::join(words).expect("the words are short");
            match admit(&conn, Args::new(&bytes, &spans)) {
                Ok(_) => {}
                // The command is allowed. Each key of the sample is checked by itself.
                Err(AdmissionError::Denied(_, denied)) if denied.reason == DenialReason::Key => {}
                Err(refused) => match refused.reply(&conn, true) {
                    Reply::Error(text) => return Err(forbidden(&text)),
                    _ => return Err(forbidden(&format!("this user may not call {}", words[0]))),
                },
            }
        }
        Ok(SampleRights(conn))
    }

    fn allow(&self, words: &[&[u8]]) -> bool {
        Args::join(words)
            .is_some_and(|(all, spans)| admit(&self.0, Args::new(&all, &spans)).is_ok())
    }

    /// A digest of the user's rules, for a URL.
    fn digest(&self) -> String {
        let digest = Sha256::digest(self.0.profile.user.rights().rules());
        digest.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Some keys of a database. Each key has had the same chance to be among them.
#[derive(Default)]
struct KeySample {
    /// The number of keys from which the sample was taken.
    population: u64,
    /// The number of keys in the sample, including those that the user may not measure.
    examined: u64,
    /// True if a bound has kept keys out of the sample.
    has_left_out: bool,
    /// The keys that the user may measure.
    keys: Vec<SampledKey>,
}

struct SampledKey {
    name: Vec<u8>,
    key_type: Option<KeyType>,
    size: KeySizes,
}

/// The sums of some keys.
#[derive(Clone, Copy, Default)]
struct KeySizes {
    keys: u64,
    /// As in MEMORY USAGE, cold values count.
    bytes: u64,
    /// The part of `bytes` that is only on disk.
    cold_bytes: u64,
}

impl KeySample {
    fn take(shared: &Shared, database: Database, slots: &SlotSet, rights: &SampleRights) -> Self {
        let view = shared.store.newest_view(shared.core.time());
        let count = |slot| (slot, view.count_in_slot(database, slot));
        let counts = Vec::from_iter(slots.slots().map(count).filter(|(_, count)| *count > 0));
        let population = counts.iter().map(|(_, count)| count).sum();
        let has_left_out = population > KEYS_MAX;
        let mut sample = KeySample { population, has_left_out, ..KeySample::default() };
        let mut rng = Rng::new(getrandom::u64().unwrap_or_default());
        let (began, mut bytes_left, mut names) = (Instant::now(), NAME_BYTES_MAX, Vec::new());
        for (slot, quota) in quotas(counts, rng.bits()) {
            if bytes_left == 0 || (!names.is_empty() && began.elapsed() > TIME_MAX / 2) {
                sample.has_left_out = true;
                break;
            }
            // Outside of database 0 the names are copies, so do not fetch many long ones.
            let mut found = view.names_in_slot(database, slot, quota.min(PROBE_KEYS));
            if quota > PROBE_KEYS {
                let longest = found.iter().map(|name| name.len()).max().unwrap_or(0);
                let fitting = bytes_left.div_ceil(longest.max(1)).min(quota);
                sample.has_left_out |= fitting < quota;
                found = view.names_in_slot(database, slot, fitting);
            }
            bytes_left = bytes_left.saturating_sub(found.iter().map(|name| name.len()).sum());
            names.extend(found);
        }
        // Measuring takes longer than listing. In random order, it may end at any key without
        // favouring a slot.
        while !names.is_empty() && (sample.examined == 0 || began.elapsed() < TIME_MAX) {
            let name = names.swap_remove(rng.below(names.len() as u64) as usize);
            sample.examined += 1;
            if rights.allow(&[b"MEMORY", b"USAGE", &name]) {
                let describe = |held: Option<&Record>| held.map(|it| SampledKey::of(&name, it));
                sample.keys.extend(view.see_stored(&database.qualify(&name), describe));
            }
        }
        sample.has_left_out |= !names.is_empty();
        sample
    }

    /// The largest keys that begin with `prefix`, and their sums by the part up to the next colon.
    fn report(mut self, prefix: &[u8], rights: &SampleRights) -> Value {
        let permitted = self.keys.len();
        self.keys.retain(|key| key.name.starts_with(prefix));
        self.keys.sort_unstable_by_key(|key| Reverse(key.size.bytes));
        let (mut total, mut sums) = (KeySizes::default(), HashMap::<&[u8], KeySizes>::new());
        for key in &self.keys {
            total.add(key.size);
            if let Some(longer) = longer_prefix(&key.name, prefix.len()) {
                sums.entry(longer).or_default().add(key.size);
            }
        }
        let mut sums = Vec::from_iter(sums);
        sums.sort_unstable_by_key(|(name, sum)| (Reverse(sum.bytes), *name));
        let prefixes = sums.iter().take(PREFIXES_MAX).map(|(name, sum)| sum.json(name));
        let largest = self.keys.iter().take(LARGEST_MAX).map(|key| {
            let mut row = key.size.json(&key.name);
            let key_type = key.key_type.filter(|_| rights.allow(&[b"TYPE", &key.name]));
            row["type"] = key_type.map(KeyType::name).into();
            row
        });
        json!({
            "population": self.population,
            "examined": self.examined,
            "permitted": permitted,
            "is_complete": !self.has_left_out,
            "total": total.json(prefix),
            "prefixes": prefixes.collect::<Value>(),
            "largest": largest.collect::<Value>(),
        })
    }
}

impl SampledKey {
    /// Describes a record, which may be the stub of a cold value. Reads no disk.
    fn of(name: &[u8], record: &Record) -> SampledKey {
        let cold_bytes = record.cold_bytes() as u64;
        let bytes = memory_usage_of(&record.plain().share_key());
        let size = KeySizes { keys: 1, bytes, cold_bytes: cold_bytes.min(bytes) };
        SampledKey { name: name.to_vec(), key_type: record.key_type(), size }
    }
}

impl KeySizes {
    fn add(&mut self, other: KeySizes) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.cold_bytes += other.cold_bytes;
    }

    fn json(&self, name: &[u8]) -> Value {
        let shown: String = name.iter().take(SHOWN_BYTES_MAX).copied().map(char::from).collect();
        json!({
            "name": shown,
            "name_bytes": name.len(),
            "keys": self.keys,
            "bytes": self.bytes,
            "cold_bytes": self.cold_bytes,
        })
    }
}

/// Divides [`KEYS_MAX`] among slots, in proportion to their `counts` of keys. Whole slots would be
/// a bad sample: one hash tag may put most keys into one slot.
fn quotas(mut counts: Vec<(u16, u64)>, random: u64) -> impl Iterator<Item = (u16, usize)> {
    let population = counts.iter().map(|(_, count)| count).sum::<u64>().max(KEYS_MAX);
    // A sample that ends early must not always lack the same slots.
    let first = random as usize % counts.len().max(1);
    counts.rotate_left(first);
    let mut remainder = random % population;
    counts.into_iter().filter_map(move |(slot, count)| {
        let share = remainder + count * KEYS_MAX;
        remainder = share % population;
        (share >= population).then_some((slot, (share / population) as usize))
    })
}

/// The start of `name`, up to and including the first colon after `known` bytes.
fn longer_prefix(name: &[u8], known: usize) -> Option<&[u8]> {
    let colon = name.iter().take(SHOWN_BYTES_MAX).skip(known).position(|byte| *byte == b':')?;
    Some(&name[..=known + colon])
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_bytes().as_chunks() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|&[high, low]| Some((digit(high)? * 16 + digit(low)?) as u8)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_gives_its_share_of_the_sample() {
        for random in [0, 7, u64::MAX] {
            let mut few = Vec::from_iter(quotas(vec![(1, 3), (9, 500)], random));
            few.sort_unstable();
            assert_eq!(few, [(1, 3), (9, 500)]);
            let skewed = (0..10_000).map(|slot| (slot, 10)).chain([(10_000, 900_000)]);
            let all: HashMap<u16, usize> = quotas(skewed.collect(), random).collect();
            assert_eq!((all.values().sum::<usize>(), all[&10_000]), (20_000, 18_000));
        }
        assert_eq!(quotas(Vec::new(), 1).count(), 0);
    }

    #[test]
    fn a_prefix_ends_with_the_next_colon() {
        assert_eq!(longer_prefix(b"a:b:c", 0), Some(&b"a:"[..]));
        assert_eq!(longer_prefix(b"a:b:c", 2), Some(&b"a:b:"[..]));
        assert_eq!(longer_prefix(b"a:b:c", 4), None);
        assert_eq!(longer_prefix(&[&[b'a'; SHOWN_BYTES_MAX][..], b":"].concat(), 0), None);
    }

    #[test]
    fn a_prefix_has_two_digits_for_each_byte() {
        assert_eq!(from_hex("00fF3a"), Some(vec![0, 255, b':']));
        assert_eq!([from_hex("0"), from_hex("+1"), from_hex("ä")], [None, None, None]);
    }
}
