//! Gives the keys and fields of a cluster their real expiries, which `--follow` has held back.
//!
//! A held expiry shows by its value, so the release may be repeated. It only ever shortens a TTL,
//! so clients may use the cluster meanwhile.

use nodesync_client::{Connection, Reply};

use crate::admin::Failure;
use crate::admin::import::destination::Destination;
use crate::admin::import::expiries::{Held, Shift};
use crate::admin::reply::{items, number, page, strings};

/// What to do if the release has not run to its end.
pub const REMEDY: &str = "keys do not expire until `nodesync import --release-ttls` has run";

/// The fields of one page of each hash.
const FIELDS_COUNT: &[u8] = b"200";

type Words = Vec<Vec<u8>>;

/// Releases what this process has held, in all databases.
pub fn run(destination: &Destination, held: Held) -> Result<(), Failure> {
    release_all(destination, held, &[Shift::KEYS])
}

/// Releases what a killed import may have held, also one of an earlier version.
pub fn run_after_kill(destination: &Destination) -> Result<(), Failure> {
    release_all(destination, Held::Fields, &[Shift::KEYS, Shift::FIELDS])?;
    eprintln!(
        "before another --follow, delete the imported keys: it would leave those that the source \
         has deleted meanwhile"
    );
    Ok(())
}

fn release_all(destination: &Destination, held: Held, key_shifts: &[Shift]) -> Result<(), Failure> {
    if held == Held::Nothing {
        return Ok(());
    }
    let release = || {
        let mut count = 0;
        for database in destination.databases()? {
            count += Release { destination, connection: None, database, key_shifts }.run(held)?;
        }
        Ok(count)
    };
    let count: usize = release()
        .map_err(|it: Failure| Failure { text: format!("{}: {REMEDY}", it.text), ..it })?;
    eprintln!("released {count} TTLs");
    Ok(())
}

/// The release in one database.
struct Release<'a> {
    destination: &'a Destination,
    connection: Option<Connection>,
    database: u32,
    /// The shifts by which the expiry of a key may be held.
    key_shifts: &'a [Shift],
}

impl Release<'_> {
    /// Returns the number of released expiries.
    fn run(mut self, held: Held) -> Result<usize, Failure> {
        let mut count = 0;
        self.destination.scan(self.database, |keys| {
            if held == Held::Fields {
                count += self.release_fields(keys)?;
            }
            count += self.release_keys(keys)?;
            Ok(())
        })?;
        Ok(count)
    }

    fn release_keys(&mut self, keys: &[&[u8]]) -> Result<usize, Failure> {
        let asked: Vec<Words> = keys.iter().map(|key| words(&[b"PEXPIRETIME", key])).collect();
        let shifts = self.key_shifts;
        let release = |(key, expiry): (&&[u8], &Reply)| {
            Some(words(&[b"PEXPIREAT", key, &real_expiry(expiry, shifts)?, b"XX", b"LT"]))
        };
        let expiries = self.ask_all(&asked)?;
        let releases: Vec<Words> = keys.iter().zip(&expiries).filter_map(release).collect();
        self.ask_all(&releases).map(|_| releases.len())
    }

    /// Scans the hashes among these keys side by side. Other keys answer WRONGTYPE.
    fn release_fields(&mut self, keys: &[&[u8]]) -> Result<usize, Failure> {
        let scan = |key: &[u8], cursor: &[u8]| {
            words(&[b"HSCAN", key, cursor, b"COUNT", FIELDS_COUNT, b"NOVALUES"])
        };
        let mut scans: Vec<Words> = keys.iter().map(|key| scan(key, b"0")).collect();
        let mut count = 0;
        while !scans.is_empty() {
            let (mut asked, mut next_scans) = (Vec::new(), Vec::new());
            for (request, reply) in scans.iter().zip(&self.ask_all(&scans)?) {
                let (key, (next, fields)) = (&request[1], page(reply));
                next_scans.extend(next.map(|next| scan(key, next)));
                let ask = |field| words(&[b"HPEXPIRETIME", key, b"FIELDS", b"1", field]);
                asked.extend(strings(fields).map(ask));
            }
            let release = |(asked, reply): (&Words, &Reply)| {
                let expiry = real_expiry(items(reply).first()?, &[Shift::FIELDS])?;
                Some(words(&[b"HPEXPIREAT", &asked[1], &expiry, b"LT", b"FIELDS", b"1", &asked[4]]))
            };
            let expiries = self.ask_all(&asked)?;
            let releases: Vec<Words> = asked.iter().zip(&expiries).filter_map(release).collect();
            self.ask_all(&releases)?;
            (scans, count) = (next_scans, count + releases.len());
        }
        Ok(count)
    }

    fn ask_all(&mut self, requests: &[Words]) -> Result<Vec<Reply>, Failure> {
        self.destination.ask_all(&mut self.connection, self.database, requests)
    }
}

/// The real expiry as an argument, if the one in this reply is held by one of these shifts.
fn real_expiry(reply: &Reply, shifts: &[Shift]) -> Option<Vec<u8>> {
    let expiry = number(Some(reply))?;
    shifts.iter().find_map(|shift| shift.released(expiry)).map(|real| real.to_string().into_bytes())
}

fn words(words: &[&[u8]]) -> Words {
    words.iter().map(|word| word.to_vec()).collect()
}
