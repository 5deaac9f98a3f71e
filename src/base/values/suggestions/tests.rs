//! Suggestions against a scan of all strings, and through their encodings.

use super::*;
use crate::rng::Rng;

fn word(rng: &mut Rng, len_max: u64) -> String {
    let letters = ['a', 'A', 'b', 'ä', 'Ö', '\0', '😀'];
    (0..rng.below(len_max + 1)).map(|_| letters[rng.below(7) as usize]).collect()
}

fn sample(rng: &mut Rng, count: usize) -> Suggestions {
    let mut set = Suggestions::default();
    for _ in 0..count {
        let (string, payload, score) =
            (word(rng, 6), word(rng, 2), rng.below(9) as f32 / 3.0 - 1.0);
        set.put(Suggestion { string: string.as_bytes(), score, payload: payload.as_bytes() });
        set.remove(word(rng, 6).as_bytes());
    }
    set
}

fn begins_with(word: &[char], prefix: &[char], typos: u8) -> bool {
    let [wanted, rest @ ..] = prefix else { return true };
    let tail = word.get(1..).unwrap_or_default();
    word.first() == Some(wanted) && begins_with(tail, rest, typos)
        || typos > 0
            && [(word, rest), (tail, rest), (tail, prefix)].iter().any(|it| it.0.starts_with(it.1))
}

#[test]
fn completions_are_those_of_a_scan() {
    let rng = &mut Rng::new(1);
    let set = sample(rng, 1_500);
    let letters = |text: &[u8]| Vec::from_iter(str::from_utf8(text).unwrap().chars().map(fold));
    for typos in [0, 1].repeat(50) {
        let prefix = word(rng, 5);
        let (found, wanted) =
            (set.complete(&prefix, typos > 0, 9_999).0, letters(prefix.as_bytes()));
        let is_match = |it: &Suggestion<'_>| begins_with(&letters(it.string), &wanted, typos);
        assert!(found.iter().all(is_match), "{prefix:?}");
        assert_eq!(found.len(), set.starting_at(0).filter(is_match).count(), "{prefix:?}");
        assert_eq!(set.complete(&prefix, typos > 0, 3).0, found[..found.len().min(3)]);
    }
}

#[test]
fn its_encoding_and_its_commands_build_an_equal_set() {
    for count in [0, 3, 500] {
        let set = sample(&mut Rng::new(2), count);
        let mut bytes = Vec::from_iter(set.pieces()).concat();
        assert_eq!(Suggestions::decode(&bytes).as_ref(), Ok(&set));
        let replayed = set.rewrite(b"key", 0).fold(None, |built, words| {
            let words = Vec::from_iter(words.into_iter().map(Vec::from));
            Some(Suggestions::replay(built, &words).unwrap())
        });
        assert_eq!(replayed, Some(set));
        bytes.extend(b"\x02\xff\xff\x00");
        assert_eq!(Suggestions::decode(&bytes), Err(MALFORMED));
    }
}

/// Stored keys depend on it, so a compiler with newer tables of Unicode must not change it.
#[test]
fn the_folding_of_letters_is_frozen() {
    let sum: u32 = ('\0'..'\u{2000}').map(|it| u32::from(fold(it)).abs_diff(it.into())).sum();
    assert_eq!(sum, 44_542);
}
