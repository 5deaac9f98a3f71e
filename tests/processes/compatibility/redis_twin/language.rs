//! Draws commands from the language of `commands.txt`, or lists all those of `modules.txt`.

use std::collections::{BTreeSet, HashMap};

use nodesync::rng::Rng;

/// The words of a command.
pub type Words = Vec<Vec<u8>>;

/// The groups from which most commands come, and that of transactions and of the connection itself.
pub const GROUPS: [&str; 8] =
    ["computed", "strings", "lists", "hashes", "sets", "sorted-sets", "streams", "keys"];
const CONNECTION: &str = "connection";

/// Names with their choices.
pub struct Language(HashMap<&'static str, Vec<&'static str>>);

impl Language {
    /// The language of a Redis of this version.
    pub fn new(version: &str) -> Language {
        Language::read(include_str!("commands.txt"), version)
    }

    /// The language of Redis's modules.
    pub fn of_modules() -> Language {
        Language::read(include_str!("modules.txt"), "")
    }

    /// The language in a text, without the choices that need a later version.
    pub fn read(text: &'static str, version: &str) -> Language {
        let mut choices: HashMap<_, Vec<_>> = HashMap::new();
        let mut add = |name, choice: &'static str| {
            // A choice such as `7.4: HTTL …` needs that version. Their numbers have one digit.
            let (since, choice) = choice.split_once(": ").unwrap_or(("", choice));
            if version >= since {
                choices.entry(name).or_default().push(choice);
            }
        };
        let mut group = "";
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            if let Some(command) = line.strip_prefix("    ") {
                add(group, command);
            } else if let Some((name, list)) = line.split_once(" = ") {
                list.split(" | ").for_each(|choice| add(name, choice));
            } else {
                group = line.trim_end_matches(':');
            }
        }
        Language(choices)
    }

    /// The same language without the choices that begin with one of these texts.
    pub fn without(mut self, starts: &[&str]) -> Language {
        let is_kept = |choice: &&str| !starts.iter().any(|start| choice.starts_with(start));
        self.0.values_mut().for_each(|choices| choices.retain(is_kept));
        self
    }

    /// The names of the commands in a group.
    pub fn commands(&self, group: &str) -> BTreeSet<&'static str> {
        let names = self.0[group].iter().filter_map(|choice| choice.split(' ').next());
        names.filter(|name| name.starts_with(char::is_uppercase)).collect()
    }

    /// All that a name stands for: each choice, with every combination of its parts.
    pub fn all(&self, name: &str) -> Vec<Words> {
        let extended = |starts: Vec<Words>, part: &str| {
            let ends = match part.strip_prefix('<').and_then(|part| part.strip_suffix('>')) {
                Some("empty") => vec![vec![Vec::new()]],
                Some(name) => self.all(name),
                None => vec![vec![part.replace('␣', " ").into()]],
            };
            starts
                .iter()
                .flat_map(|start| ends.iter().map(move |end| [&start[..], end].concat()))
                .collect()
        };
        let choices = self.0.get(name).unwrap_or_else(|| panic!("no choices: {name}"));
        choices.iter().flat_map(|it| it.split(' ').fold(vec![Words::new()], extended)).collect()
    }
}

/// Draws commands; the same seed draws the same ones.
pub struct Speaker<'a> {
    language: &'a Language,
    pub rng: Rng,
    /// Half of the commands come from this group.
    pub favourite: &'static str,
    /// The last `<next>`.
    number: u64,
}

impl<'a> Speaker<'a> {
    pub fn new(language: &'a Language, seed: u64) -> Speaker<'a> {
        let mut rng = Rng::new(seed);
        let favourite = one_of(&mut rng, &GROUPS);
        Speaker { language, rng, favourite, number: 0 }
    }

    /// A command of any group, now and then with a word too many or too few.
    pub fn command(&mut self) -> Words {
        let group = match self.rng.below(12) {
            0 => CONNECTION,
            1..=5 => one_of(&mut self.rng, &GROUPS),
            _ => self.favourite,
        };
        let mut words = self.command_of(group);
        // A word fewer would bring chance into the reply; and with a false number of words Redis
        // 7.0 answers commands on bits and ranks otherwise than 7.2. Commands on places find a
        // wrong key or member before a wrong word there.
        let is_fixed = ["BIT", "SPOP", "RAN", "GEO"].iter().any(|part| name(&words).contains(part));
        // For a false number of fields the errors of Redis 7.4 and 8 differ.
        let is_fixed = is_fixed || words.iter().any(|word| word.eq_ignore_ascii_case(b"fields"));
        // So do commands on streams.
        let is_fixed = is_fixed || name(&words).starts_with('X');
        match self.rng.below(40) {
            0 if !is_fixed && words.len() > 1 => _ = words.pop(),
            1 if !is_fixed => self.say("<key>", &mut words),
            2 => words[0].make_ascii_lowercase(),
            _ => {}
        }
        words
    }

    /// A command of this group.
    pub fn command_of(&mut self, group: &str) -> Words {
        self.number = self.rng.below(300);
        let mut words = Words::new();
        self.choose(group, &mut words);
        words
    }

    /// Adds one of the choices of a name.
    fn choose(&mut self, name: &str, words: &mut Words) {
        let choices = self.language.0.get(name).unwrap_or_else(|| panic!("no choices: {name}"));
        let choice = one_of(&mut self.rng, choices);
        choice.split(' ').for_each(|part| self.say(part, words));
    }

    /// Adds a part of a choice: a word, or what a name stands for.
    fn say(&mut self, part: &str, words: &mut Words) {
        let Some((name, repeat)) = part.strip_prefix('<').and_then(|part| part.split_once('>'))
        else {
            return words.push(part.into());
        };
        // The second half of an id.
        if repeat.starts_with('-') {
            self.say(&format!("<{name}>"), words);
            return words.last_mut().expect("a number").extend(repeat.bytes());
        }
        let count = match repeat {
            "" => 1,
            "*" => self.rng.below(4),
            "+" => 1 + self.rng.below(3),
            number => number[1..].parse().expect("a number behind the star"),
        };
        for _ in 0..count {
            match name {
                "empty" => words.push(Vec::new()),
                "binary" => words.push(b"\xff\0\r\nx".into()),
                "short" => words.push(vec![b's'; 64]),
                "long" => words.push(vec![b'l'; 65]),
                "huge" => words.push(vec![b'h'; 5000]),
                "next" => {
                    self.number += 1;
                    words.push(self.number.to_string().into());
                }
                _ => self.choose(name, words),
            }
        }
    }
}

fn one_of<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

/// A command with a key behind its name. In the end of the line are its other words.
pub fn about(name: &str, key: &[u8], others: &str) -> Words {
    let mut words = vec![name.into(), key.into()];
    words.extend(others.split_terminator(' ').map(Vec::from));
    words
}

/// The words of a line.
pub fn words(line: &str) -> Words {
    line.split(' ').map(Vec::from).collect()
}

/// The name of a command in capitals.
pub fn name(words: &Words) -> String {
    String::from_utf8_lossy(&words[0]).to_uppercase()
}

/// A command for people, without the end of a long one.
pub fn shown(words: &Words) -> String {
    const WORDS_MAX: usize = 12;
    let word = |word: &Vec<u8>| match word.len() {
        0 => "\"\"".to_owned(),
        1..100 => word.escape_ascii().to_string(),
        len => format!("({len} bytes)"),
    };
    let rest = words.len().saturating_sub(WORDS_MAX);
    let mut shown: Vec<_> = words.iter().take(WORDS_MAX).map(word).collect();
    shown.extend((rest > 0).then(|| format!("and {rest} more")));
    shown.join(" ")
}
