//! Asks a running server for the definitions of its indexes, by FT._LIST and FT.INFO.

use std::collections::BTreeMap;

use nodesync_client::{Connection, Reply};
use nodesync_search::schema::FieldKind;
use nodesync_search::text::{fold, is_separator};
use nodesync_search::vector::HnswOptions;
use nodesync_search::{Definition, Error};

use super::Failure;
use super::reply::{field, items, number, word};

/// What FT.INFO does not show, for a message.
pub const UNSEEN: &str = "aliases, dictionaries, EF_RUNTIME, EPSILON or TEMPORARY";

/// The words after FT.CREATE of each index, by its name.
pub type Indexes = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

/// The commands that add the synonyms of each index, by its name.
pub type Synonyms = BTreeMap<Vec<u8>, Vec<Vec<Vec<u8>>>>;

/// The indexes that a server has listed.
#[derive(Default)]
pub struct Listing {
    /// Their definitions, within NodeSync's limits.
    pub indexes: Indexes,
    /// A line for each option that was lowered to its limit.
    pub lowered: Vec<String>,
}

/// The indexes of a server whose connection is in database 0; `None` if it refuses to list them.
pub fn read(address: &str, server: &mut Connection) -> Result<Option<Listing>, Failure> {
    let mut call = |words: &[&[u8]]| server.call(words).map_err(Failure::connection(address));
    let names = match call(&[b"FT._LIST"])? {
        Reply::Array(names) => names,
        // A server without search, or a cluster that is not upgraded yet, has none.
        Reply::Error(it) if it.starts_with("ERR unknown command") || it.contains("upgraded") => {
            Vec::new()
        }
        _ => return Ok(None),
    };
    let mut listing = Listing::default();
    for name in names.iter().map(word) {
        match call(&[b"FT.INFO", &name])? {
            info @ Reply::Array(_) => {
                listing.lowered.extend(lowered_options(&name, &info));
                listing.indexes.insert(name.clone(), words_of(name, &info));
            }
            // It has been dropped meanwhile.
            Reply::Error(text) if text.to_lowercase().starts_with("unknown index name") => {}
            _ => return Ok(None),
        }
    }
    for words in listing.indexes.values_mut() {
        *words = with_phonetic(std::mem::take(words), address, server)?;
    }
    Ok(Some(listing))
}

/// The synonyms of those indexes that have any.
pub fn synonyms(
    address: &str,
    server: &mut Connection,
    indexes: &Indexes,
) -> Result<Synonyms, Failure> {
    let mut synonyms = Synonyms::new();
    for name in indexes.keys() {
        let reply = server.call(&[&b"FT.SYNDUMP"[..], name]);
        let reply = reply.map_err(Failure::connection(address))?;
        // Valkey and a cluster that is not upgraded yet have none.
        let has_none = |it: &str| it.starts_with("ERR unknown command") || it.contains("upgraded");
        if let Some(error) = reply.error().filter(|it| !has_none(it)) {
            let name = name.escape_ascii();
            eprintln!("warning: {address} does not list the synonyms of the index {name}: {error}");
        }
        let mut members = Vec::new();
        for (term, groups) in pairs(&reply).filter(|(term, _)| !term.is_empty()) {
            // Redis 7.4 folds only ASCII.
            members.extend(items(groups).iter().map(|it| (word(it), fold(&term).into_owned())));
        }
        if !members.is_empty() {
            synonyms.insert(name.clone(), synonym_commands(name, members));
        }
    }
    Ok(synonyms)
}

/// The FT.SYNUPDATE of each group in these pairs of a group and a term, in a fixed order.
pub fn synonym_commands(index: &[u8], mut members: Vec<(Vec<u8>, Vec<u8>)>) -> Vec<Vec<Vec<u8>>> {
    members.sort();
    members.dedup();
    let mut commands = Vec::new();
    for group in members.chunk_by_mut(|a, b| a.0 == b.0) {
        let mut command = vec![b"FT.SYNUPDATE".to_vec(), index.to_vec(), group[0].0.clone()];
        // The first term must not be taken for the option. The option itself is harmless only for
        // a group of one term.
        if group[0].1 == b"skipinitialscan" {
            group.rotate_left(1);
        }
        if group[0].1 == b"skipinitialscan" {
            command.push(b"SKIPINITIALSCAN".to_vec());
        }
        command.extend(group.iter().map(|(_, term)| term.clone()));
        commands.push(command);
    }
    commands
}

/// Adds PHONETIC to the words of a definition. FT.INFO does not show it, but FT.EXPLAIN shows the
/// code of a word in such a field.
fn with_phonetic(
    words: Vec<Vec<u8>>,
    address: &str,
    server: &mut Connection,
) -> Result<Vec<Vec<u8>>, Failure> {
    let Ok(mut definition) = parse(&words) else { return Ok(words) };
    for field in &mut definition.fields {
        let FieldKind::Text(text) = &mut field.kind else { continue };
        let mut query = vec![b'@'];
        for &byte in &field.name[..] {
            query.extend((is_separator(byte) || byte == b'\\').then_some(b'\\'));
            query.push(byte);
        }
        query.extend(b":johnn");
        let reply = server.call(&[&b"FT.EXPLAIN"[..], &words[0], &query]);
        let reply = reply.map_err(Failure::connection(address))?;
        if let Some(error) = reply.error().filter(|it| it.starts_with("NOPERM")) {
            let name = words[0].escape_ascii();
            eprintln!("warning: {address} does not show PHONETIC of the index {name}: {error}");
            break;
        }
        text.is_phonetic = String::from_utf8_lossy(&word(&reply)).contains("<JN(expanded)");
    }
    Ok(definition.words())
}

/// Names each option of a vector field in a reply to FT.INFO that exceeds NodeSync's limit.
fn lowered_options(name: &[u8], info: &Reply) -> Vec<String> {
    let limits = [("M", HnswOptions::M_MAX), ("ef_construction", HnswOptions::EF_CONSTRUCTION_MAX)];
    let mut lines = Vec::new();
    for attribute in field(info, "attributes").map(items).unwrap_or_default() {
        for (option, max) in limits {
            if let Some(value) = number(field(attribute, option)).filter(|it| *it > max as u64) {
                let name = name.escape_ascii();
                lines.push(format!("{option} {value} of the index {name}: lowered to {max}"));
            }
        }
    }
    lines
}

/// The definition with these words after FT.CREATE.
pub fn parse(words: &[Vec<u8>]) -> Result<Definition, Error> {
    Definition::parse(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

fn pairs(map: &Reply) -> impl Iterator<Item = (Vec<u8>, &Reply)> {
    items(map).as_chunks().0.iter().map(|[name, value]| (word(name), value))
}

fn counted_list(option: &str, list: &Reply) -> Vec<Vec<u8>> {
    let head = [option.into(), items(list).len().to_string().into()];
    head.into_iter().chain(items(list).iter().map(word)).collect()
}

/// The words after FT.CREATE for a reply to FT.INFO. An unknown option stays among them, so that
/// the parser refuses the index instead of making another one.
fn words_of(name: Vec<u8>, info: &Reply) -> Vec<Vec<u8>> {
    let (mut words, mut schema) = (vec![name], vec![b"SCHEMA".to_vec()]);
    for (part, value) in pairs(info) {
        match &part[..] {
            b"index_options" => words.extend(items(value).iter().map(word)),
            b"index_definition" => words.extend(pairs(value).flat_map(option_words)),
            b"stopwords_list" => words.extend(counted_list("STOPWORDS", value)),
            b"attributes" => schema.extend(items(value).iter().flat_map(field_words)),
            _ => {}
        }
    }
    words.append(&mut schema);
    // Servers differ in the order of options, and in the defaults that they spell out.
    parse(&words).map_or(words, |definition| definition.words())
}

fn option_words((name, value): (Vec<u8>, &Reply)) -> Vec<Vec<u8>> {
    let option = match &name[..] {
        b"prefixes" => return counted_list("PREFIX", value),
        // Redis 8 shows this default too.
        b"indexes_all" if word(value) == b"false" => return Vec::new(),
        b"indexes_all" => b"INDEXALL",
        b"key_type" => &b"ON"[..],
        name => name.strip_prefix(b"default_").unwrap_or(name),
    };
    vec![option.to_ascii_uppercase(), word(value)]
}

fn field_words(attribute: &Reply) -> Vec<Vec<u8>> {
    let shown: Vec<_> = items(attribute).iter().map(word).collect();
    let [_, path, _, name, _, kind, options @ ..] = &shown[..] else { return shown };
    let mut words = vec![path.clone(), b"AS".to_vec(), name.clone(), kind.clone()];
    let mut options = options.to_vec();
    match (&kind[..], &options[..]) {
        (b"VECTOR", [_, algorithm, ..]) => {
            words.push(algorithm.clone());
            options.drain(..2);
            // The parameters come in pairs. Flags such as INDEXMISSING may follow them.
            let is_flag = |word: &&Vec<u8>| word.starts_with(b"INDEX");
            let count = options.len() - options.iter().rev().take_while(is_flag).count();
            words.push(count.to_string().into());
            for name in options.iter_mut().step_by(2) {
                *name =
                    if name == b"data_type" { "TYPE".into() } else { name.to_ascii_uppercase() };
            }
        }
        // The tags of a JSON document have no separator by default.
        (b"TAG", [_, separator, ..]) if separator.is_empty() => _ = options.drain(..2),
        (b"GEOSHAPE", [name, ..]) if name == b"coord_system" => _ = options.remove(0),
        // Redis shows UNF for each sortable number, which it never normalises.
        (b"NUMERIC" | b"GEO", _) => options.retain(|option| option != b"UNF"),
        _ => {}
    }
    words.append(&mut options);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Reply {
        let item = |word: &str| match word.parse() {
            Ok(number) => Reply::Integer(number),
            Err(_) => Reply::Simple(word.replace("''", "")),
        };
        Reply::Array(text.split_whitespace().map(item).collect())
    }

    /// A reply to FT.INFO, as Redis with search 2.10 gives it.
    fn info(attributes: &[&str]) -> Reply {
        let Reply::Array(mut definition) = list(
            "key_type JSON filter @n>1 default_language german language_field $.l \
             default_score 0.5 score_field $.s prefixes",
        ) else {
            unreachable!()
        };
        definition.push(list("a b"));
        let parts = [
            ("index_options", list("NOFREQS NOHL")),
            ("index_definition", Reply::Array(definition)),
            ("attributes", Reply::Array(attributes.iter().copied().map(list).collect())),
            ("num_docs", Reply::Integer(7)),
            ("stopwords_list", list("x y")),
        ];
        let pair = |(name, value): (&str, _)| [Reply::Simple(name.into()), value];
        Reply::Array(parts.into_iter().flat_map(pair).collect())
    }

    #[test]
    fn the_information_of_redis_gives_the_definition_that_made_it() {
        let created = "i ON JSON PREFIX 2 a b FILTER @n>1 LANGUAGE german LANGUAGE_FIELD $.l \
            SCORE 0.5 SCORE_FIELD $.s NOFREQS NOHL STOPWORDS 2 x y SCHEMA \
            $.t AS t TEXT WEIGHT 2 NOSTEM WITHSUFFIXTRIE INDEXEMPTY SORTABLE UNF \
            $.g AS g TAG SEPARATOR ; CASESENSITIVE INDEXMISSING $.h TAG \
            $.n AS n NUMERIC SORTABLE NOINDEX $.p GEO \
            $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2 M 5 INDEXMISSING \
            $.w AS w VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC IP";
        let shown = info(&[
            "identifier $.t attribute t type TEXT WEIGHT 2 SORTABLE UNF NOSTEM WITHSUFFIXTRIE \
             INDEXEMPTY",
            "identifier $.g attribute g type TAG SEPARATOR ; CASESENSITIVE INDEXMISSING",
            "identifier $.h attribute $.h type TAG SEPARATOR ''",
            "identifier $.n attribute n type NUMERIC SORTABLE UNF NOINDEX",
            "identifier $.p attribute $.p type GEO",
            "identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim 3 \
             distance_metric L2 M 5 ef_construction 200 INDEXMISSING",
            "identifier $.w attribute w type VECTOR algorithm FLAT data_type FLOAT32 dim 3 \
             distance_metric IP",
        ]);
        let created: Vec<_> = created.split_whitespace().map(Vec::from).collect();
        assert_eq!(words_of(b"i".into(), &shown), parse(&created).unwrap().words());
    }

    #[test]
    fn a_field_that_we_lack_makes_no_definition() {
        for attribute in [
            "identifier $.s attribute s type GEOSHAPE coord_system ROUND",
            "identifier $.v attribute v type VECTOR",
            "identifier $.t attribute t type TEXT WEIGHT 1 NEWOPTION",
            "identifier",
        ] {
            assert!(parse(&words_of(b"i".into(), &info(&[attribute]))).is_err(), "{attribute}");
        }
    }
}
