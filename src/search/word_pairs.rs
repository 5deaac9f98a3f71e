//! A sorted set of pairs of short words in one block: synonyms with their groups, and dictionaries.
//! It travels between groups with queries, so reading its byte form costs only one pass.

use std::sync::Arc;

use nodesync_base::codec::{ByteForm, Malformed, Reader, put_bytes};

use super::Error;

/// Two words.
pub type WordPair<'a> = (&'a [u8], &'a [u8]);

/// Pairs in ascending order. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WordPairs {
    /// Each word after one byte of length.
    packed: Arc<[u8]>,
    /// The offset of each pair.
    starts: Arc<[u32]>,
}

impl WordPairs {
    /// The most bytes of a word.
    pub const WORD_LEN_MAX: usize = u8::MAX as usize;

    /// The most packed bytes. A change copies them.
    pub const BYTES_MAX: usize = 2 << 20;

    /// Reads the bytes of [`WordPairs::packed`].
    pub fn unpack(packed: &[u8]) -> Result<WordPairs, Malformed> {
        let (mut rest, mut starts, mut last) = (packed, Vec::new(), None);
        while !rest.is_empty() {
            starts.push((packed.len() - rest.len()) as u32);
            let pair = take_pair(&mut rest);
            if pair <= last || packed.len() > WordPairs::BYTES_MAX {
                return Err(Malformed("pairs of words"));
            }
            last = pair;
        }
        Ok(WordPairs { packed: packed.into(), starts: starts.into() })
    }

    /// Its bytes.
    pub fn packed(&self) -> &[u8] {
        &self.packed
    }

    /// The number of pairs.
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// True if it has no pair.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// All pairs.
    pub fn iter(&self) -> impl Iterator<Item = WordPair<'_>> {
        self.at(0)
    }

    /// True if it has this pair.
    pub fn contains(&self, pair: WordPair<'_>) -> bool {
        self.at(self.offset_of(pair)).next() == Some(pair)
    }

    /// The second words of the pairs with this first word.
    pub fn seconds_of<'a>(&'a self, first: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let pairs = self.at(self.offset_of((first, &[])));
        pairs.take_while(move |pair| pair.0 == first).map(|pair| pair.1)
    }

    /// The set with or without the pair of each of `firsts` and `second`. Empty first words are
    /// left out.
    ///
    /// # Errors
    /// A new word or the result is too long.
    pub fn changed(&self, firsts: &[&[u8]], second: &[u8], adds: bool) -> Result<WordPairs, Error> {
        let mut firsts = firsts.to_vec();
        firsts.sort_unstable();
        firsts.dedup();
        let (mut packed, mut copied) = (Vec::with_capacity(self.packed.len()), 0);
        for first in firsts.into_iter().filter(|first| !first.is_empty()) {
            let offset = self.offset_of((first, second));
            packed.extend_from_slice(&self.packed[copied..offset]);
            let is_there = self.at(offset).next() == Some((first, second));
            copied = offset + if is_there { 2 + first.len() + second.len() } else { 0 };
            if adds {
                put_word(&mut packed, first)?;
                put_word(&mut packed, second)?;
            }
            if packed.len() + self.packed.len() - copied > WordPairs::BYTES_MAX {
                return Err(Error::new(format!(
                    "ERR a dictionary, or the synonyms of an index, may have at most {} bytes",
                    WordPairs::BYTES_MAX
                )));
            }
        }
        packed.extend_from_slice(&self.packed[copied..]);
        Ok(WordPairs::unpack(&packed).expect("a merge keeps the order"))
    }

    fn at(&self, offset: usize) -> impl Iterator<Item = WordPair<'_>> {
        let mut rest = &self.packed[offset..];
        std::iter::from_fn(move || take_pair(&mut rest))
    }

    /// The offset at which a pair stands or belongs.
    fn offset_of(&self, pair: WordPair<'_>) -> usize {
        let number = self.starts.partition_point(|at| self.at(*at as usize).next() < Some(pair));
        self.starts.get(number).map_or(self.packed.len(), |start| *start as usize)
    }
}

fn put_word(packed: &mut Vec<u8>, word: &[u8]) -> Result<(), Error> {
    let Ok(len) = u8::try_from(word.len()) else {
        let len_max = WordPairs::WORD_LEN_MAX;
        return Err(Error::new(format!("ERR a term or a group may have at most {len_max} bytes")));
    };
    packed.push(len);
    packed.extend_from_slice(word);
    Ok(())
}

fn take_pair<'a>(packed: &mut &'a [u8]) -> Option<WordPair<'a>> {
    Some((take_word(packed)?, take_word(packed)?))
}

fn take_word<'a>(packed: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::from(*packed.split_off_first()?);
    packed.split_off(..len)
}

impl ByteForm for WordPairs {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.packed);
    }

    fn take(reader: &mut Reader<'_>) -> Result<WordPairs, Malformed> {
        WordPairs::unpack(reader.bytes("pairs of words")?)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn it_changes_like_a_set_and_reads_damaged_bytes_safely() {
        let words: [&[u8]; 6] = [b"", b"\0", b"a", b"ab", b"b", &[0xff; 255]];
        let (mut rng, mut pairs, mut model) = (Rng::new(1), WordPairs::default(), BTreeSet::new());
        for _ in 0..500 {
            let [second, firsts @ ..] = [(); 4].map(|()| words[rng.below(6) as usize]);
            let adds = rng.chance(1, 2);
            pairs = pairs.changed(&firsts, second, adds).unwrap();
            model.retain(|pair: &WordPair<'_>| pair.1 != second || !firsts.contains(&pair.0));
            model.extend(firsts.iter().filter(|it| adds && !it.is_empty()).map(|it| (*it, second)));
            assert!(pairs.iter().eq(model.iter().copied()));
            let mut damaged = [pairs.packed(), &[0]].concat();
            damaged.remove(rng.below(damaged.len() as u64) as usize);
            assert!(WordPairs::unpack(&damaged).iter().all(|it| it.iter().count() == it.len()));
        }
    }

    #[test]
    fn long_words_and_large_sets_are_refused() {
        let pairs = WordPairs::default();
        assert!(pairs.changed(&[&[0; 256]], b"", true).is_err());
        let words = Vec::from_iter((0..9_000_u32).map(u32::to_be_bytes));
        let words = Vec::from_iter(words.iter().map(|word| &word[..]));
        assert!(pairs.changed(&words, &[0; 255], true).is_err());
    }
}
