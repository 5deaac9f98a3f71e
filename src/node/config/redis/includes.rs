//! Reads a redis.conf together with the files that it includes, in the order in which Redis would.
//! Limits on size and count, and a check for cycles, keep a bad `include` from running for ever.

use std::fs;
use std::path::{Path, PathBuf};

use nodesync_base::types::glob::Glob;

use super::syntax::{Directive, lines};

/// The most bytes of all files together. A stock file has about 100 KB.
pub const BYTES_MAX: u64 = 4 << 20;

/// The most files. Some may be empty, or be included many times.
const FILES_MAX: usize = 256;

/// All directives in the order in which Redis applies them.
#[derive(Default)]
pub struct ConfReader {
    pub directives: Vec<Directive>,
    pub problems: Vec<String>,
    /// The working directory so far. Redis enters each `dir` at once, so a later `include` is
    /// relative to it.
    dir: PathBuf,
    /// The files that are being read, the outermost first.
    open: Vec<PathBuf>,
    bytes: u64,
    /// All files that were read.
    pub files: Vec<PathBuf>,
}

impl ConfReader {
    /// Adds the lines of a file.
    pub fn read(&mut self, file: &Path) -> Result<(), String> {
        let name = file.display();
        let failed = |error| format!("cannot read {name}: {error}");
        let metadata = fs::metadata(file).map_err(failed)?;
        // A node that restarts itself would find a pipe empty, and lose its password.
        if !metadata.is_file() {
            return Err(format!("{name} is not a regular file"));
        }
        let canonical = fs::canonicalize(file).map_err(failed)?;
        if self.open.contains(&canonical) {
            return Err(format!("{name} includes itself"));
        }
        self.bytes = self.bytes.saturating_add(metadata.len());
        self.files.push(file.to_owned());
        if self.bytes > BYTES_MAX || self.files.len() > FILES_MAX {
            let megabytes = BYTES_MAX >> 20;
            return Err(format!("{name}: the limit is {megabytes} MB in {FILES_MAX} files"));
        }
        let lines = lines(file, fs::read(file).map_err(failed)?);
        self.open.push(canonical);
        lines.into_iter().for_each(|line| self.add(line));
        self.open.pop();
        Ok(())
    }

    /// Adds a line or a flag.
    pub fn add(&mut self, line: Result<Directive, String>) {
        match line {
            Err(problem) => self.problems.push(problem),
            Ok(directive) if directive.name == "include" => {
                if let Err(why) = directive.value().and_then(|pattern| self.include(pattern)) {
                    self.problems.push(directive.problem(&why));
                }
            }
            Ok(directive) => {
                if let ("dir", Ok(dir)) = (&*directive.name, directive.value()) {
                    self.dir.push(dir);
                }
                self.directives.push(directive);
            }
        }
    }

    fn include(&mut self, pattern: &str) -> Result<(), String> {
        const WILDCARDS: [char; 3] = ['*', '?', '['];
        let (dir, name) = pattern.split_at(pattern.rfind('/').map_or(0, |slash| slash + 1));
        if dir.contains(WILDCARDS) {
            return Err("only the last part of the path may have wildcards".into());
        }
        let dir = self.dir.join(dir);
        if !name.contains(WILDCARDS) {
            return self.read(&dir.join(name));
        }
        let failed = |error| format!("cannot read {}: {error}", dir.display());
        let (glob, mut files) = (Glob::new(name.as_bytes()), Vec::new());
        for entry in fs::read_dir(dir.join(".")).map_err(failed)? {
            let file = entry.map_err(failed)?.file_name();
            // As in a shell, no wildcard matches the dot of a hidden file.
            let is_hidden = file.as_encoded_bytes().starts_with(b".") && !name.starts_with('.');
            if !is_hidden && glob.matches(file.as_encoded_bytes()) {
                files.push(dir.join(file));
            }
        }
        files.sort();
        files.iter().try_for_each(|file| self.read(file))
    }
}
