//! The best suggestions for a prefix, with the scores of Redis.

use super::{SEPARATOR, Suggestion, Suggestions, fold};

/// The score of a string that equals the prefix in lower case.
const EXACT_SCORE: f32 = 2_147_483_648.0;

/// A typo multiplies a score by e⁻².
const TYPO_FACTOR: f64 = 0.135_335_283_236_612_7;

/// The work for a row beside its key, and for a search in the tree.
const ROW_WORK: usize = 64;
const SEEK_WORK: usize = 1 << 10;

impl Suggestions {
    /// The `count_max` best suggestions that begin with a prefix, each with its score for it. With
    /// `is_fuzzy`, the prefix may have one typo. Ties keep the order of the rows.
    ///
    /// Also returns the work, in bytes that were read.
    pub fn complete(
        &self,
        prefix: &str,
        is_fuzzy: bool,
        count_max: usize,
    ) -> (Vec<Suggestion<'_>>, usize) {
        let folded: String = prefix.chars().map(fold).collect();
        let (table, folded) = (self.table(), folded.as_bytes());
        let mut number = if is_fuzzy { 1 } else { table.row_rank(folded).max(1) };
        let (mut rows, mut best) = (table.from(number), Vec::new());
        let (mut worst, mut work) = (f32::NEG_INFINITY, 0);
        while let Some(row) = rows.next() {
            work += ROW_WORK + row.first.len();
            let has_typo = !row.first.starts_with(folded);
            if has_typo && !is_fuzzy {
                break;
            }
            if has_typo && let Some(next) = next_candidate(row.first, folded) {
                number = table.row_rank(&next).max(number + 1);
                rows = table.from(number);
                work += SEEK_WORK;
                continue;
            }
            number += 1;
            let mut found = Suggestion::of(row).expect("each row was checked");
            found.score = score(found, folded, has_typo);
            if found.score >= worst {
                best.push(found);
            }
            if best.len() > count_max.saturating_mul(2).max(64) {
                keep_best(&mut best, count_max);
                worst = best.last().map_or(worst, |last| last.score.next_up());
            }
        }
        keep_best(&mut best, count_max);
        (best, work)
    }
}

fn keep_best(found: &mut Vec<Suggestion<'_>>, count_max: usize) {
    found.sort_by(|a, b| b.score.total_cmp(&a.score));
    found.truncate(count_max);
}

/// Redis rounds each step to 32 bits, and compares the string's letters with the prefix's bytes.
fn score(found: Suggestion<'_>, prefix: &[u8], has_typo: bool) -> f32 {
    let own = if found.string == prefix { EXACT_SCORE } else { found.score };
    let own = if has_typo { (f64::from(own) * TYPO_FACTOR) as f32 } else { own };
    let letters = found.string.iter().filter(|byte| !is_continuation(**byte)).count();
    (f64::from(own) / ((1 + letters.abs_diff(prefix.len())) as f64).sqrt()) as f32
}

/// For a key that lacks the prefix: `None` if one typo explains that, or else a bound below which
/// no later key matches.
fn next_candidate(key: &[u8], prefix: &[u8]) -> Option<Vec<u8>> {
    let mut common = key.iter().zip(prefix).take_while(|(a, b)| a == b).count();
    while is_continuation(prefix[common]) {
        common -= 1;
    }
    let (head, after) = (&key[..letter_end(key, common)], &prefix[letter_end(prefix, common)..]);
    // The key lacks the prefix's next letter, has another one in its place, or has one more.
    let typos = [[&key[..common], after], [head, after], [head, &prefix[common..]]];
    let typos = if key[common] == SEPARATOR { &typos[..1] } else { &typos[..] };
    if typos.iter().any(|[start, rest]| key[start.len()..].starts_with(rest)) {
        return None;
    }
    let end_of_head = [head, &[SEPARATOR; 2]];
    typos.iter().chain([&end_of_head]).map(|parts| parts.concat()).filter(|it| **it > *key).min()
}

fn letter_end(text: &[u8], start: usize) -> usize {
    start + 1 + text[start + 1..].iter().take_while(|byte| is_continuation(**byte)).count()
}

fn is_continuation(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}
