//! The words of a vector field.

use crate::Error;
use crate::vector::{Algorithm, ElementType, HnswOptions, Metric, VectorOptions};
use crate::words::{Words, bad_arguments, is_keyword, keyword, quoted, unsupported};

/// The greatest EF_RUNTIME.
pub const EF_MAX: usize = 1 << 20;

/// The algorithm's word in a schema.
pub fn algorithm_name(algorithm: Algorithm) -> &'static str {
    if algorithm == Algorithm::Flat { "FLAT" } else { "HNSW" }
}

/// Lowers each `M` and `EF_CONSTRUCTION` in the words of some fields to its limit.
///
/// Redis has no such limits, and both options only tune the recall. The words change before they
/// are logged: every release must read a definition, and a logged FT.ALTER keeps its result.
pub fn clamp_graph_options(words: &mut [&[u8]]) {
    const { assert!(HnswOptions::M_MAX == 128 && HnswOptions::EF_CONSTRUCTION_MAX == 4096) };
    let number = |word: &[u8]| Words::new(&[word]).unsigned("").unwrap_or(0) as usize;
    let mut at = 0;
    while let Some([kind, algorithm, count, rest @ ..]) = words.get_mut(at..) {
        at += 1;
        // In a valid schema these two words follow each other nowhere else.
        if !is_keyword(kind, "VECTOR") || !is_keyword(algorithm, "HNSW") {
            continue;
        }
        for [option, value] in rest.as_chunks_mut::<2>().0.iter_mut().take(number(count) / 2) {
            at += 2;
            match (keyword(option).as_str(), number(value)) {
                ("M", m) if m > HnswOptions::M_MAX => *value = b"128",
                ("EF_CONSTRUCTION", ef) if ef > HnswOptions::EF_CONSTRUCTION_MAX => {
                    *value = b"4096"
                }
                _ => {}
            }
        }
    }
}

/// Reads the words after VECTOR.
pub(super) fn parse(words: &mut Words<'_>) -> Result<VectorOptions, Error> {
    let mut algorithm = match keyword(words.value("vector similarity algorithm")?).as_str() {
        "FLAT" => Algorithm::Flat,
        "HNSW" => Algorithm::Hnsw(HnswOptions::default()),
        "SVS-VAMANA" => return Err(unsupported("SVS-VAMANA")),
        _ => return Err(bad_arguments("vector similarity algorithm", "Unknown argument")),
    };
    let name = algorithm_name(algorithm);
    let mut words = Words::new(words.list("vector similarity number of parameters")?);
    let (mut element_type, mut dimensions, mut metric) = (None, None, None);
    while let Some(word) = words.next() {
        let option = keyword(word);
        let context = format!("vector similarity {name} index `{option}`");
        let unknown = || bad_arguments(&context, "Unknown argument");
        let mut count = |min: usize, max: usize| match words.unsigned(&context)? {
            count if (min as u64..=max as u64).contains(&count) => Ok(count as usize),
            _ => Err(bad_arguments(&context, &format!("Value must be from {min} to {max}"))),
        };
        match (option.as_str(), &mut algorithm) {
            ("DIM", _) => dimensions = Some(count(1, VectorOptions::DIMENSIONS_MAX)?),
            ("TYPE", _) => {
                element_type = Some(ElementType::named(words.value(&context)?).ok_or_else(unknown)?)
            }
            ("DISTANCE_METRIC", _) => {
                metric = Some(Metric::named(words.value(&context)?).ok_or_else(unknown)?)
            }
            // Hints for Redis's allocator. Our pages grow with the data.
            ("INITIAL_CAP" | "BLOCK_SIZE", _) => _ = words.unsigned(&context)?,
            ("M", Algorithm::Hnsw(graph)) => graph.m = count(2, HnswOptions::M_MAX)?,
            ("EF_CONSTRUCTION", Algorithm::Hnsw(graph)) => {
                graph.ef_construction = count(1, HnswOptions::EF_CONSTRUCTION_MAX)?;
            }
            ("EF_RUNTIME", Algorithm::Hnsw(graph)) => graph.ef_runtime = count(1, EF_MAX)?,
            ("EPSILON", Algorithm::Hnsw(graph)) => {
                graph.epsilon = words.number(&context)?;
                if !(graph.epsilon.is_finite() && graph.epsilon >= 0.0) {
                    return Err(bad_arguments(&context, "Value is outside acceptable bounds"));
                }
            }
            _ => return Err(bad_arguments(&format!("algorithm {name}"), &quoted(word))),
        }
    }
    let missing = |option| {
        Error::new(format!(
            "Missing mandatory parameter: cannot create {name} index without specifying \
             {option} argument"
        ))
    };
    Ok(VectorOptions {
        algorithm,
        element_type: element_type.ok_or_else(|| missing("TYPE"))?,
        dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
    })
}

/// Appends the words after VECTOR.
pub(super) fn put_words(options: &VectorOptions, words: &mut Vec<Vec<u8>>) {
    let VectorOptions { algorithm, element_type, dimensions, metric } = options;
    let mut text =
        format!("TYPE {} DIM {dimensions} DISTANCE_METRIC {}", element_type.name(), metric.name());
    if let Algorithm::Hnsw(HnswOptions { m, ef_construction, ef_runtime, epsilon }) = algorithm {
        text += &format!(" M {m} EF_CONSTRUCTION {ef_construction}");
        text += &format!(" EF_RUNTIME {ef_runtime} EPSILON {epsilon}");
    }
    words.extend([algorithm_name(*algorithm).into(), text.split(' ').count().to_string().into()]);
    words.extend(text.split(' ').map(Vec::from));
}
