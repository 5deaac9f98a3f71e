//! The value of an account: a string with one entry for each write, such as `00012-3;`. An entry
//! has the id of its transaction and the amount that the account has gained.

use crate::serializability::Id;

/// The length of an entry.
pub const ENTRY_LEN: usize = 8;

/// An entry. The amount has one digit.
pub fn entry(id: Id, amount: i64) -> String {
    format!("{id:05}{amount:+};")
}

/// The ids and the balance of a ledger; `None` if the text is none.
pub fn parse(ledger: &[u8]) -> Option<(Vec<Id>, i64)> {
    let (mut ids, mut balance) = (Vec::new(), 0);
    for entry in ledger.chunks(ENTRY_LEN) {
        let (id, amount) =
            std::str::from_utf8(entry).ok()?.strip_suffix(';')?.split_at_checked(5)?;
        ids.push(id.parse().ok()?);
        balance += amount.parse::<i64>().ok()?;
    }
    Some((ids, balance))
}
