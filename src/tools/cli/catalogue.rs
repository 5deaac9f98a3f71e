//! What the node says of its commands (COMMAND DOCS): their names, arguments and purpose, for
//! completion, hints and help.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_client::Reply;

/// The commands by name, in upper case; that of a subcommand has a blank.
#[derive(Debug, Default)]
pub struct Catalogue {
    commands: BTreeMap<String, Command>,
}

#[derive(Debug)]
struct Command {
    summary: String,
    /// Its group in Redis's documentation, such as `hash`.
    group: String,
    arguments: Vec<Argument>,
}

/// An argument, with all that is within its brackets.
#[derive(Debug)]
struct Argument {
    /// As a manual would write it.
    text: String,
    /// The words that can begin it, each with the number of those behind it; none if any word can.
    tokens: Vec<(String, usize)>,
    /// The number of its words.
    width: usize,
    is_multiple: bool,
}

impl Catalogue {
    /// Reads the reply to COMMAND DOCS.
    pub fn new(docs: &Reply) -> Catalogue {
        let mut catalogue = Catalogue::default();
        catalogue.add(docs);
        catalogue
    }

    /// True if the node has not told anything.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    fn add(&mut self, docs: &Reply) {
        for (name, doc) in fields(docs) {
            let name = name.replace('|', " ").to_ascii_uppercase();
            let (mut summary, mut group, mut arguments) = Default::default();
            for (field, value) in fields(doc) {
                match field.as_str() {
                    "summary" => summary = text(value),
                    "group" => group = text(value),
                    "arguments" => arguments = items(value).iter().map(argument).collect(),
                    "subcommands" => self.add(value),
                    _ => {}
                }
            }
            self.commands.insert(name, Command { summary, group, arguments });
        }
    }

    /// The names that go on from `typed`, in the case in which it is typed.
    pub fn completions(&self, typed: &str) -> Vec<String> {
        if let Some(begin) = typed.to_ascii_lowercase().strip_prefix("help @") {
            let groups = self.groups().into_iter().filter(|group| group.starts_with(begin));
            return groups.map(|group| format!("help @{group}")).collect();
        }
        let wanted = typed.to_ascii_uppercase();
        let names = self.commands.keys().filter(|name| name.starts_with(&wanted));
        // Subcommands come once their command is there.
        let names = names.filter(|name| !name[wanted.len()..].trim_start().contains(' '));
        let is_small = typed.chars().any(|letter| letter.is_ascii_lowercase()) || typed.is_empty();
        names.map(|name| if is_small { name.to_ascii_lowercase() } else { name.clone() }).collect()
    }

    /// The arguments that may still follow these words.
    pub fn hint(&self, words: &[String]) -> Option<String> {
        let (command, rest) = self.find(words)?;
        let mut left: Vec<&Argument> = command.arguments.iter().collect();
        let mut rest = rest.iter();
        while let Some(word) = rest.next() {
            let named = left.iter().enumerate().find_map(|(at, argument)| {
                let mut tokens = argument.tokens.iter();
                let (_, behind) = tokens.find(|(token, _)| token.eq_ignore_ascii_case(word))?;
                Some((at, *behind))
            });
            let unnamed = || Some((left.iter().position(|other| other.tokens.is_empty())?, 0));
            let Some((at, behind)) = named.or_else(unnamed) else { continue };
            rest.by_ref().take(behind).for_each(drop);
            if !left[at].is_multiple {
                left.remove(at);
            }
        }
        let texts: Vec<&str> = left.iter().map(|argument| argument.text.as_str()).collect();
        Some(texts.join(" ")).filter(|hint| !hint.is_empty())
    }

    /// The help for a command and its subcommands, or for a group such as `@hash`.
    pub fn help(&self, words: &[String]) -> String {
        let name = words.join(" ").to_ascii_uppercase();
        // redis-cli wrote `@sorted_set` before version 7.
        let group = name.strip_prefix('@').map(|it| it.to_ascii_lowercase().replace('_', "-"));
        let found = self.commands.iter().filter(|(other, command)| match &group {
            Some(group) => command.group == *group,
            None => {
                other.strip_prefix(&name).is_some_and(|it| it.is_empty() || it.starts_with(' '))
            }
        });
        let pages = found.map(|(name, command)| {
            let arguments = command.arguments.iter().map(|argument| argument.text.as_str());
            let line: Vec<&str> = [name.as_str()].into_iter().chain(arguments).collect();
            format!("{}\n  {}\n", line.join(" "), command.summary)
        });
        match pages.collect::<String>() {
            page if !page.is_empty() => page,
            _ if group.is_some() => {
                format!("The groups are: @{}\n", Vec::from_iter(self.groups()).join(" @"))
            }
            _ => format!("There is no command {name}.\n"),
        }
    }

    fn groups(&self) -> BTreeSet<&str> {
        self.commands.values().map(|command| command.group.as_str()).collect()
    }

    /// The command that these words name, and the words behind its name.
    fn find<'a>(&self, words: &'a [String]) -> Option<(&Command, &'a [String])> {
        (1..=words.len().min(2)).rev().find_map(|count| {
            let name = words[..count].join(" ").to_ascii_uppercase();
            Some((self.commands.get(&name)?, &words[count..]))
        })
    }
}

/// Reads an argument of COMMAND DOCS.
fn argument(doc: &Reply) -> Argument {
    let fields: BTreeMap<String, &Reply> = fields(doc).into_iter().collect();
    let field = |name: &str| fields.get(name).map(|value| text(value)).unwrap_or_default();
    let (kind, token) = (field("type"), field("token"));
    let flags: Vec<String> =
        fields.get("flags").map_or(&[][..], |flags| items(flags)).iter().map(text).collect();
    let has = |flag: &str| flags.iter().any(|other| other == flag);
    let inner: Vec<Argument> = fields
        .get("arguments")
        .map_or(&[][..], |inner| items(inner))
        .iter()
        .map(argument)
        .collect();
    let texts: Vec<&str> = inner.iter().map(|argument| argument.text.as_str()).collect();
    let (words, width) = match kind.as_str() {
        "pure-token" => (String::new(), 0),
        "oneof" if has("optional") && token.is_empty() => (texts.join(" | "), 1),
        "oneof" => (format!("<{}>", texts.join(" | ")), 1),
        "block" => (texts.join(" "), inner.iter().map(|argument| argument.width).sum()),
        _ => (field("name"), 1),
    };
    let mut text = [token.as_str(), &words].join(" ").trim().to_owned();
    if has("multiple") {
        text = format!("{text} [{text} ...]");
    }
    if has("optional") {
        text = format!("[{text}]");
    }
    let is_named = inner.iter().all(|argument| !argument.tokens.is_empty());
    let tokens = match kind.as_str() {
        _ if !token.is_empty() => vec![(token, width)],
        "oneof" if is_named => inner.into_iter().flat_map(|argument| argument.tokens).collect(),
        "block" if is_named => vec![(inner[0].tokens[0].0.clone(), width - 1)],
        _ => Vec::new(),
    };
    let width = width + usize::from(tokens.len() == 1 && kind != "block");
    Argument { text, tokens, width, is_multiple: has("multiple") }
}

/// The pairs of a map, which is an array in RESP2.
fn fields(reply: &Reply) -> Vec<(String, &Reply)> {
    match reply {
        Reply::Map(pairs) => pairs.iter().map(|(name, value)| (text(name), value)).collect(),
        _ => items(reply).as_chunks().0.iter().map(|[name, value]| (text(name), value)).collect(),
    }
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Simple(text) => text.clone(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    /// A map of RESP2 from `name=value` pairs.
    fn map(pairs: &[(&str, Reply)]) -> Reply {
        let bulk = |text: &str| Reply::Bulk(text.into());
        Reply::Array(pairs.iter().flat_map(|(name, value)| [bulk(name), value.clone()]).collect())
    }

    fn leaf(name: &str, kind: &str, token: &str, flag: &str) -> Reply {
        let text = |text: &str| Reply::Bulk(text.into());
        let flags = Reply::Array(vec![text(flag)]);
        map(&[("name", text(name)), ("type", text(kind)), ("token", text(token)), ("flags", flags)])
    }

    fn catalogue() -> Catalogue {
        let text = |text: &str| Reply::Bulk(text.into());
        let expiry = [leaf("s", "integer", "EX", ""), leaf("keepttl", "pure-token", "KEEPTTL", "")];
        let set = Reply::Array(vec![
            leaf("key", "key", "", ""),
            leaf("value", "string", "", ""),
            leaf("get", "pure-token", "GET", "optional"),
            map(&[
                ("type", text("oneof")),
                ("flags", Reply::Array(vec![text("optional")])),
                ("arguments", Reply::Array(expiry.to_vec())),
            ]),
        ]);
        let del = Reply::Array(vec![leaf("key", "key", "", "multiple")]);
        let kill = map(&[("client|kill", map(&[("summary", text("Closes."))]))]);
        Catalogue::new(&map(&[
            ("set", map(&[("summary", text("Sets.")), ("arguments", set)])),
            ("del", map(&[("arguments", del)])),
            ("client", map(&[("subcommands", kill)])),
        ]))
    }

    #[test]
    fn hints_show_what_may_still_follow() {
        let catalogue = catalogue();
        let hint = |line| catalogue.hint(&words(line)).unwrap_or_default();
        assert_eq!(hint("set"), "key value [GET] [EX s | KEEPTTL]");
        assert_eq!(hint("SET k"), "value [GET] [EX s | KEEPTTL]");
        assert_eq!(hint("set k v ex 5"), "[GET]");
        assert_eq!(hint("set k v keepttl get"), "");
        assert_eq!(hint("del a b"), "key [key ...]");
        assert_eq!(hint("unknown"), "");
    }

    #[test]
    fn names_are_completed_in_the_case_that_is_typed() {
        let catalogue = catalogue();
        assert_eq!(catalogue.completions("c"), ["client"]);
        assert_eq!(catalogue.completions("S"), ["SET"]);
        assert_eq!(catalogue.completions("client "), ["client kill"]);
        assert!(catalogue.help(&words("client")).ends_with("CLIENT KILL\n  Closes.\n"));
        assert!(catalogue.help(&words("nothing")).contains("no command NOTHING"));
    }
}
