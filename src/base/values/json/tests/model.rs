//! A plain tree of values, which shares no code with documents.

use std::fmt;

use crate::rng::Rng;

#[derive(Clone, Debug, PartialEq)]
pub enum Model {
    Null,
    Integer(i64),
    String(String),
    Array(Vec<Model>),
    Object(Vec<(String, Model)>),
}

impl Model {
    /// A value with up to `depth` levels. A few of its strings and containers are large.
    pub fn random(rng: &mut Rng, depth: u64) -> Model {
        let is_large = rng.chance(1, 10);
        let (count, depth_below) = if is_large { (700, 0) } else { (6, depth.saturating_sub(1)) };
        let count = rng.below(count);
        match rng.below(if depth == 0 { 4 } else { 12 }) {
            0 => Model::Null,
            1 | 2 => Model::Integer(rng.bits() as i64 >> rng.below(64)),
            3 if depth == 0 => Model::String("s".repeat(rng.below(20) as usize)),
            3..=5 => Model::String("é\n".repeat(10 * count as usize)),
            6..=8 => Model::Array((0..count).map(|_| Model::random(rng, depth_below)).collect()),
            _ => {
                let first = rng.below(4);
                let member = |number| (format!("m{number}"), Model::random(rng, depth_below));
                Model::Object((first..first + count).rev().map(member).collect())
            }
        }
    }

    pub fn count(&self) -> usize {
        self.children().len()
    }

    pub fn children(&self) -> Vec<&Model> {
        match self {
            Model::Array(elements) => elements.iter().collect(),
            Model::Object(members) => members.iter().map(|(_, value)| value).collect(),
            _ => Vec::new(),
        }
    }

    /// A value inside it, with its path.
    pub fn random_place(&mut self, rng: &mut Rng) -> (String, &mut Model) {
        let (mut path, mut place) = ("$".to_owned(), self);
        while place.count() > 0 && rng.chance(1, 2) {
            let at = rng.below(place.count() as u64) as usize;
            place = match place {
                Model::Array(elements) => {
                    path += &format!("[{at}]");
                    &mut elements[at]
                }
                Model::Object(members) => {
                    path += &format!(".{}", members[at].0);
                    &mut members[at].1
                }
                _ => unreachable!("it has children"),
            };
        }
        (path, place)
    }

    /// The algorithm in section 2 of RFC 7396.
    pub fn merge(&mut self, patch: Model) {
        let Model::Object(patch) = patch else { return *self = patch };
        if !matches!(self, Model::Object(_)) {
            *self = Model::Object(Vec::new());
        }
        let Model::Object(members) = self else { unreachable!() };
        for (name, value) in patch {
            match (members.iter().position(|member| member.0 == name), value) {
                (Some(at), Model::Null) => _ = members.remove(at),
                (None, Model::Null) => {}
                (Some(at), value) => members[at].1.merge(value),
                (None, value) => {
                    let mut new = Model::Null;
                    new.merge(value);
                    members.push((name, new));
                }
            }
        }
    }
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Model::Null => write!(f, "null"),
            Model::Integer(number) => write!(f, "{number}"),
            Model::String(string) => write!(f, "\"{}\"", string.replace('\n', "\\n")),
            Model::Array(elements) => {
                write!(
                    f,
                    "[{}]",
                    elements.iter().map(Model::to_string).collect::<Vec<_>>().join(",")
                )
            }
            Model::Object(members) => {
                let member = |(name, value): &(String, Model)| format!("\"{name}\":{value}");
                write!(f, "{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(","))
            }
        }
    }
}
