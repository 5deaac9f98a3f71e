//! The text of EXPLAINSCORE, in the notation of Redis. The scorer itself computes every figure.

use super::cursor::{Condition, Node, Positions};
use super::options::Scorer;
use super::scores::{Scoring, outermost_parts};
use super::table::Norms;
use crate::shared::DocumentId;
use crate::{Budget, Error};

/// The explanation of one document's score, while it is written.
pub struct Explanation<'a, 'b> {
    pub scoring: Scoring<'a>,
    pub id: DocumentId,
    pub norms: Norms,
    pub budget: &'a mut Budget<'b>,
    /// The lines so far. Each has one tab more at its start than the line that it explains.
    pub text: Vec<u8>,
}

impl Explanation<'_, '_> {
    /// Explains the document's `score` by the tree of its query.
    pub fn write(&mut self, root: &mut Node<'_>, score: f64) -> Result<(), Error> {
        root.for_each_cursor(&mut |cursor| {
            cursor.jump_to(self.id);
            Ok(())
        })?;
        let sum = self.scoring.node(root, self.id, true, self.norms, self.budget)?.unwrap_or(0.0);
        let mut positions = Positions::default();
        if let Some(parts) = outermost_parts(root) {
            positions.read(parts, self.id, self.budget)?;
        }
        let (slop, own) = (positions.slop(), self.norms.score);
        let product =
            |name: &str| format!("Final {name} : words {name} {sum:.2} * document score {own:.2}");
        let tf_idf =
            |norm: u32| format!("{} / norm {} / slop {slop}", product("TFIDF"), norm.max(1));
        let head = match self.scoring.scorer {
            Scorer::TfIdf => tf_idf(self.norms.frequency_max),
            Scorer::TfIdfDocNorm => tf_idf(self.norms.len),
            Scorer::Bm25 => format!("{} / slop {slop}", product("BM25")),
            Scorer::Bm25Std => product("BM25"),
            Scorer::DisMax => return self.node(root, 1.0, 0),
            Scorer::DocScore => return self.line(0, &format!("Document's score is {own:.2}")),
            Scorer::Hamming if score == 0.0 => {
                return self.line(0, "Payloads provided to scorer vary in length");
            }
            Scorer::Hamming => {
                let bits = 1.0 / score - 1.0;
                return self.line(0, &format!("{score:.2} = 1 / (1 + Different bits {bits:.0})"));
            }
        };
        self.line(0, &head)?;
        self.node(root, 1.0, 1)
    }

    /// Explains a part that the document matches.
    fn node(&mut self, node: &mut Node<'_>, weight: f64, depth: usize) -> Result<(), Error> {
        self.budget.spend(node.size())?;
        let sum = self.scoring.node(node, self.id, true, self.norms, self.budget)?.unwrap_or(0.0);
        match node {
            Node::Weighted(own, part) => self.node(part, weight * *own, depth),
            Node::Optional(part) => {
                if self.matches(part)? {
                    return self.node(part, weight, depth);
                }
                self.line(depth, &self.condition(0.0, 0.0, 1))
            }
            Node::Filter(_, condition) => {
                let frequency = u8::from(!matches!(condition, Condition::Unscored));
                self.line(depth, &self.condition(weight * sum, weight, frequency))
            }
            Node::Terms(cursor) => {
                let is_union = cursor.terms.len() > 1;
                if is_union {
                    self.line(depth, &self.operator(weight, sum))?;
                }
                let (weight, depth) = if is_union { (1.0, depth + 1) } else { (weight, depth) };
                for posting in cursor.postings_of(self.id) {
                    let at = posting.term as usize;
                    let frequency = self.scoring.frequency(posting.occurrences);
                    let name = cursor.terms[at].name().shown();
                    self.line(depth, &self.term(&name, weight, cursor.idfs[at], frequency))?;
                }
                Ok(())
            }
            Node::All(_, parts) | Node::Any(parts) => {
                self.line(depth, &self.operator(weight, sum))?;
                for part in parts {
                    if self.matches(part)? {
                        self.node(part, 1.0, depth + 1)?;
                    }
                }
                Ok(())
            }
        }
    }

    fn matches(&mut self, node: &mut Node<'_>) -> Result<bool, Error> {
        Ok(self.scoring.node(node, self.id, false, self.norms, self.budget)?.is_some())
    }

    fn operator(&self, weight: f64, sum: f64) -> String {
        match self.scoring.scorer {
            Scorer::Bm25 | Scorer::Bm25Std => {
                format!("(Weight {weight:.2} * children BM25 {sum:.2})")
            }
            Scorer::DisMax => {
                format!("{:.2} = Weight {weight:.2} * children DISMAX {sum:.2}", weight * sum)
            }
            _ => format!("(Weight {weight:.2} * total children TFIDF {sum:.2})"),
        }
    }

    fn term(&self, name: &str, weight: f64, idf: f64, f: f64) -> String {
        let score = weight * self.scoring.term(idf, f, self.norms);
        let factor = if weight == 1.0 { String::new() } else { format!("Weight {weight:.2} * ") };
        let (b, mean) = (self.scoring.b, self.scoring.mean_len);
        match self.scoring.scorer {
            Scorer::Bm25 => format!("({score:.2} = {factor}IDF {idf:.2} * {})", self.saturated(f)),
            Scorer::Bm25Std => format!(
                "{name}: ({score:.2} = {factor}IDF {idf:.2} * (F {f:.2} * (k1 1.2 + 1)) / \
                 (F {f:.2} + k1 1.2 * (1 - b {b} + b {b} * Doc Len {} / Average Doc Len \
                 {mean:.2})))",
                self.norms.len
            ),
            Scorer::DisMax => format!("DISMAX {score:.2} = Weight {weight:.2} * Frequency {f}"),
            _ => format!("(TFIDF {score:.2} = Weight {weight:.2} * TF {f} * IDF {idf:.2})"),
        }
    }

    /// The line of a part without terms.
    fn condition(&self, score: f64, weight: f64, frequency: u8) -> String {
        match self.scoring.scorer {
            Scorer::Bm25 if frequency == 0 => "Frequency 0 -> value 0".into(),
            Scorer::Bm25 => format!("({score:.2} = Weight {weight:.2} * {})", self.saturated(1.0)),
            Scorer::Bm25Std if score == 0.0 => "Irrelevant token -> score is 0".into(),
            Scorer::Bm25Std | Scorer::DisMax => self.term("*", weight, 1.0, frequency.into()),
            _ => format!("(TFIDF {score:.2} = Weight {weight:.2} * Frequency {frequency})"),
        }
    }

    /// The factor of BM25 for a frequency.
    fn saturated(&self, f: f64) -> String {
        let (b, mean) = (self.scoring.b, self.scoring.mean_len);
        format!("F {f} / (F {f} + k1 1.2 * (1 - b {b} + b {b} * Average Len {mean:.2}))")
    }

    fn line(&mut self, depth: usize, line: &str) -> Result<(), Error> {
        let line = format!("{}{line}\n", "\t".repeat(depth));
        self.budget.spend(100)?;
        self.budget.hold(2 * line.len())?;
        self.budget.allocate(&mut self.text, line.len())?;
        self.text.extend_from_slice(line.as_bytes());
        Ok(())
    }
}
