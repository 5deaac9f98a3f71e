//! The text of FT.EXPLAIN, in the notation of Redis.

use std::borrow::Cow;

use super::tree::{Knn, NumericRange, Pattern, Query, TextFields};
use crate::schema::{Definition, FieldId, Language};
use crate::{Budget, Error};

impl Query {
    /// The tree as indented lines. `language` is that of the stems, or `None` for VERBATIM.
    pub fn explain(
        &self,
        definition: &Definition,
        language: Option<Language>,
        budget: &mut Budget<'_>,
    ) -> Result<String, Error> {
        let mut printer = Printer { definition, language, budget, text: String::new(), depth: 0 };
        printer.query(self).map(|()| printer.text)
    }
}

struct Printer<'a, 'b> {
    definition: &'a Definition,
    language: Option<Language>,
    budget: &'a mut Budget<'b>,
    text: String,
    depth: usize,
}

impl<'a> Printer<'a, '_> {
    fn query(&mut self, query: &Query) -> Result<(), Error> {
        match query {
            Query::All => self.line("<WILDCARD>"),
            Query::Nothing => self.line("<empty>"),
            Query::And(parts) => self.operator("INTERSECT {", parts),
            Query::Or(parts) => self.operator("UNION {", parts),
            Query::Not(_) => self.operator("NOT{", query.children()),
            Query::Optional(_) => self.operator("OPTIONAL{", query.children()),
            Query::Near { parts, slop, in_order } => {
                self.operator("INTERSECT {", parts)?;
                let slop = slop.map_or(-1, i64::from);
                self.append(&format!("{{ $slop: {slop}; $inorder: {in_order}; }}"))
            }
            Query::Weighted(weight, part) => {
                self.query(part)?;
                self.append(&format!("{{ $weight: {weight}; }}"))
            }
            Query::Text(fields, pattern) => self.text(*fields, pattern),
            Query::Phrase(fields, words) => self.phrase(*fields, words),
            Query::Literal(literal) => self.phrase(literal.fields, &literal.words),
            Query::Tags(field, patterns) => self
                .list(&format!("TAG:@{} {{", self.name(*field)), patterns.iter().map(pattern_text)),
            Query::Numeric(field, NumericRange { min, max, excludes_min, excludes_max }) => {
                let [above, below] =
                    [excludes_min, excludes_max].map(|&it| if it { "<" } else { "<=" });
                let name = self.name(*field);
                self.line(&format!("NUMERIC {{{min:.6} {above} @{name} {below} {max:.6}}}"))
            }
            Query::Geo(field, circle) => self.line(&format!(
                "GEO {}:{{{:.6},{:.6} --> {:.6} {}}}",
                self.name(*field),
                circle.centre.longitude,
                circle.centre.latitude,
                circle.radius,
                ["m", "km", "ft", "mi"][circle.unit as usize],
            )),
            Query::Shape(_, relation, text) => {
                self.line(&format!("GEOSHAPE{{{} {}}}", *relation as u8, lossy(text)))
            }
            Query::Missing(field) => self.line(&format!("ISMISSING{{{}}}", self.name(*field))),
            Query::VectorRange(range) => self.line(&format!(
                "VECTOR {{Vectors that are within {} distance radius {}}}",
                range.radius,
                self.vector_text(range.field, range.distance_name.as_deref()),
            )),
            Query::Knn(knn) => self.knn(knn),
        }
    }

    fn text(&mut self, fields: TextFields, pattern: &Pattern) -> Result<(), Error> {
        let scope = self.scope(fields);
        let mut lines = vec![pattern_text(pattern)];
        let mut add =
            |mark: &str, term: &[u8]| lines.push(format!("{mark}{}(expanded)", lossy(term)));
        let word: &[u8] = match pattern {
            Pattern::Word(word) => word,
            Pattern::Expanded(expanded) => {
                expanded.groups().for_each(|group| add("~", group));
                if let Some(sound) = &expanded.sound {
                    add("", sound);
                }
                &expanded.word
            }
            _ => &[],
        };
        if let Some(language) = self.language.filter(|_| !word.is_empty()) {
            let stem = language.stem(word);
            add("+", &stem);
            if *stem != *word {
                add("", &stem);
            }
        }
        if let [line] = &lines[..] {
            return self.line(&format!("{scope}{line}"));
        }
        self.list(&format!("{scope}UNION {{"), lines.iter().map(|line| format!("{scope}{line}")))
    }

    fn phrase(&mut self, fields: TextFields, words: &[bytes::Bytes]) -> Result<(), Error> {
        let (scope, words) = (self.scope(fields), words.iter().filter(|word| !word.is_empty()));
        self.list(&format!("{scope}EXACT {{"), words.map(|word| format!("{scope}{}", lossy(word))))
    }

    fn knn(&mut self, knn: &Knn) -> Result<(), Error> {
        let vector = self.vector_text(knn.field, Some(&knn.distance_name));
        let text = format!("{{K={} nearest vectors {vector}}}", knn.k);
        if knn.filter == Query::All {
            return self.line(&format!("VECTOR {text}"));
        }
        self.operator("VECTOR {", std::slice::from_ref(&knn.filter))?;
        self.append(&text)
    }

    fn vector_text(&self, field: FieldId, distance_name: Option<&[u8]>) -> String {
        let yields = distance_name.map(|name| format!(", yields distance as `{}`", lossy(name)));
        format!(
            "in vector index associated with field @{}{}",
            self.name(field),
            yields.unwrap_or_default()
        )
    }

    /// `@a|b:`, or nothing for all fields.
    fn scope(&self, fields: TextFields) -> String {
        if fields == TextFields::ALL {
            return String::new();
        }
        let all = self.definition.fields.iter();
        let asked = all.filter(|field| field.text().is_some_and(|it| fields.contains(it.ordinal)));
        format!("@{}:", asked.map(|field| lossy(&field.name)).collect::<Vec<_>>().join("|"))
    }

    fn name(&self, field: FieldId) -> Cow<'a, str> {
        lossy(&self.definition.fields[field].name)
    }

    fn operator(&mut self, head: &str, parts: &[Query]) -> Result<(), Error> {
        self.line(head)?;
        self.depth += 1;
        parts.iter().try_for_each(|part| self.query(part))?;
        self.depth -= 1;
        self.line("}")
    }

    fn list(&mut self, head: &str, mut lines: impl Iterator<Item = String>) -> Result<(), Error> {
        self.line(head)?;
        lines.try_for_each(|line| self.line(&format!("  {line}")))?;
        self.line("}")
    }

    /// Continues the last line with ` => text`.
    fn append(&mut self, text: &str) -> Result<(), Error> {
        self.text.pop();
        self.push(&format!(" => {text}\n"))
    }

    fn line(&mut self, line: &str) -> Result<(), Error> {
        self.push(&format!("{}{line}\n", "  ".repeat(self.depth)))
    }

    fn push(&mut self, text: &str) -> Result<(), Error> {
        // Each word repeats the names of its fields, so the text can be far longer than the query.
        self.budget.hold(text.len())?;
        self.budget.spend(20 + text.len() as u64 / 16)?;
        self.text += text;
        Ok(())
    }
}

fn pattern_text(pattern: &Pattern) -> String {
    match pattern {
        Pattern::Word(word) if word.is_empty() => "\"\"".into(),
        Pattern::Word(word) => lossy(word).into(),
        Pattern::Expanded(expanded) => lossy(&expanded.word).into(),
        Pattern::Prefix(word) => format!("PREFIX{{{}*}}", lossy(word)),
        Pattern::Suffix(word) => format!("SUFFIX{{*{}}}", lossy(word)),
        Pattern::Infix(word) => format!("INFIX{{*{}*}}", lossy(word)),
        Pattern::Wildcard(word) => format!("WILDCARD{{{}}}", lossy(word)),
        Pattern::Fuzzy(word, _) => format!("FUZZY{{{}}}", lossy(word)),
    }
}

fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}
