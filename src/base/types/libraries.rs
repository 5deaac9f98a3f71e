//! Libraries of functions (FUNCTION LOAD), as a part of the replicated state.
//!
//! The state has the code of each library, and what its top level has registered at the node that
//! has loaded it. So no replica runs Lua to apply an entry, or to find the library of a function.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::dump::{pack_libraries, unpack_libraries};
use super::{Level, Metadata, Value};
use crate::codec::{ByteForm, Malformed, Reader, byte_form, owned_form, put_count};

/// The most libraries, …
pub const LIBRARIES_MAX: usize = 2_000;

/// … their most functions, …
pub const FUNCTIONS_MAX: usize = 20_000;

/// … and their most bytes. All of them travel to other groups, and in FUNCTION RESTORE, as a whole.
pub const BYTES_MAX: usize = 8 << 20;

/// A library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// The name from its first line.
    pub name: String,
    /// Its text, with that line.
    pub code: Bytes,
    /// The SHA-1 of the text, in hex.
    pub sha: Bytes,
    /// Its functions, in the order of their registration.
    pub functions: Vec<Function>,
}

/// A function of a library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    /// The name. FCALL takes it in upper or lower case.
    pub name: String,
    /// The description for FUNCTION LIST.
    pub description: Option<Bytes>,
    /// The names of its flags, such as `no-writes`.
    pub flags: Vec<String>,
}

/// A change of the libraries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LibraryChange {
    /// Adds a library, in the place of one with its name.
    Put(Library),
    /// Removes the library with this name.
    Delete(String),
    /// Removes all.
    Flush,
}

/// What the functions of an entry have to do with the libraries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LibraryEffects {
    /// The digest of the libraries that they have found. With other libraries the entry does
    /// nothing, so the log decides which of two rivals gets a name.
    pub found: u64,
    /// Their changes, in order.
    pub changes: Vec<LibraryChange>,
    /// True if the entry may add data although memory is full (`allow-oom`).
    pub allows_oom: bool,
}

byte_form!(struct Library { name, code, sha, functions });
byte_form!(struct Function { name, description, flags });
byte_form!(enum LibraryChange { 0 Put(library), 1 Delete(name), 2 Flush });
owned_form!(LibraryChange);
byte_form!(struct LibraryEffects { found, changes, allows_oom });
owned_form!(LibraryEffects);

/// All libraries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Libraries {
    by_name: BTreeMap<String, Arc<Library>>,
    /// For the name of each function in lower case: its library, and its place there.
    by_function: BTreeMap<String, (Arc<Library>, usize)>,
    bytes: usize,
    /// The wrapping sum of the digests of their byte forms.
    digest: u64,
}

impl Library {
    /// Its byte form. A buffer that doubled behind the code would take three times its length.
    fn encoded(&self) -> Vec<u8> {
        let rest = Library { code: Bytes::new(), ..self.clone() };
        let mut out = Vec::with_capacity(self.code.len() + rest.to_bytes().len());
        self.put(&mut out);
        out
    }

    /// About its memory.
    pub fn bytes(&self) -> usize {
        let texts = |it: &Function| it.name.len() + it.description.as_ref().map_or(0, Bytes::len);
        self.code.len() + self.functions.iter().map(texts).sum::<usize>()
    }
}

impl Function {
    /// True if it has this flag.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }
}

impl LibraryEffects {
    /// True if one of the changes is a new library.
    pub fn adds_library(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, LibraryChange::Put(_)))
    }
}

impl Libraries {
    /// The library with this name.
    pub fn get(&self, name: &str) -> Option<&Library> {
        self.by_name.get(name).map(Arc::as_ref)
    }

    /// The function with this name in upper or lower case, and its library.
    pub fn function(&self, name: &[u8]) -> Option<(&Library, &Function)> {
        let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
        self.by_function.get(&name).map(|(library, at)| (&**library, &library.functions[*at]))
    }

    /// The libraries in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.by_name.values().map(Arc::as_ref)
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of all functions.
    pub fn functions(&self) -> usize {
        self.by_function.len()
    }

    /// True if they are within the limits.
    pub fn fit(&self) -> bool {
        self.by_name.len() <= LIBRARIES_MAX
            && self.functions() <= FUNCTIONS_MAX
            && self.bytes <= BYTES_MAX
    }

    /// A function of `library` whose name another library has.
    pub fn rival<'a>(&self, library: &'a Library) -> Option<&'a Function> {
        library.functions.iter().find(|function| {
            let other = self.function(function.name.as_bytes());
            other.is_some_and(|(other, _)| other.name != library.name)
        })
    }

    /// Makes a change. Its author has checked names and limits.
    pub fn change(&mut self, change: &LibraryChange) {
        match change {
            LibraryChange::Put(library) => self.insert(library.clone()),
            LibraryChange::Delete(name) => self.delete(name),
            LibraryChange::Flush => *self = Libraries::default(),
        }
    }

    fn insert(&mut self, library: Library) {
        self.delete(&library.name);
        let (encoded, library) = (library.encoded(), Arc::new(library));
        self.bytes += encoded.len();
        self.digest = self.digest.wrapping_add(xxh3_64(&encoded));
        for (at, function) in library.functions.iter().enumerate() {
            self.by_function.insert(function.name.to_ascii_lowercase(), (Arc::clone(&library), at));
        }
        self.by_name.insert(library.name.clone(), library);
    }

    fn delete(&mut self, name: &str) {
        let Some(library) = self.by_name.remove(name) else { return };
        let encoded = library.encoded();
        self.bytes -= encoded.len();
        self.digest = self.digest.wrapping_sub(xxh3_64(&encoded));
        for function in &library.functions {
            self.by_function.remove(&function.name.to_ascii_lowercase());
        }
    }

    /// NodeSync's own payload of FUNCTION DUMP. It has only the texts, which are loaded anew.
    pub fn dump(&self) -> Value {
        let codes: Vec<Bytes> = self.iter().map(|library| library.code.clone()).collect();
        pack_libraries(&codes.to_bytes())
    }

    /// The texts in such a payload. `None` for any other bytes.
    pub fn codes_in(payload: &[u8]) -> Option<Vec<Bytes>> {
        // Empty texts would take several times their bytes as a list.
        let codes = unpack_libraries(payload).filter(|codes| codes.len() <= BYTES_MAX)?;
        ByteForm::from_bytes(codes).ok()
    }
}

impl Metadata for Libraries {
    const LEVEL: Level = Level::STREAMS;
    // FUNCTION LOAD writes the copy to every group before it replies.
    const TRIGGERS_GOSSIP: bool = false;

    type Local = ();

    fn digest(&self) -> u64 {
        self.digest
    }

    /// The length of the byte forms of all libraries.
    fn memory(&self) -> usize {
        self.bytes
    }
}

impl ByteForm for Libraries {
    /// The same as that of a list of libraries.
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.by_name.len());
        self.iter().for_each(|library| library.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Libraries, Malformed> {
        let (list, mut libraries) = (Vec::<Library>::take(reader)?, Libraries::default());
        if !list.is_sorted_by(|one, next| one.name < next.name) {
            return Err(Malformed("order of libraries"));
        }
        list.into_iter().for_each(|library| libraries.insert(library));
        Ok(libraries)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn library(name: &str, functions: &[&str]) -> Library {
        let function = |name: &&str| {
            let (description, flags) = (Some(Bytes::new()), vec!["no-writes".into()]);
            Function { name: (*name).into(), description, flags }
        };
        let (code, sha) = (Bytes::from(format!("code of {name}")), Bytes::new());
        Library {
            name: name.into(),
            code,
            sha,
            functions: functions.iter().map(function).collect(),
        }
    }

    #[test]
    fn a_function_belongs_to_one_library_in_any_case() {
        let mut libraries = Libraries::default();
        libraries.change(&LibraryChange::Put(library("a", &["One", "two"])));
        assert!(libraries.rival(&library("b", &["three", "ONE"])).is_some());
        assert!(libraries.rival(&library("a", &["one"])).is_none());
        libraries.change(&LibraryChange::Put(library("a", &["One"])));
        assert_eq!(libraries.function(b"oNE").map(|(_, function)| &*function.name), Some("One"));
        assert!(libraries.function(b"two").is_none());
        libraries.change(&LibraryChange::Delete("a".into()));
        assert_eq!(libraries, Libraries::default(), "the digest is 0 again");
    }

    proptest! {
        #[test]
        fn libraries_survive_their_byte_forms(
            changes in prop::collection::vec(("[a-c]", 0..4), 0..9),
        ) {
            let mut libraries = Libraries::default();
            for (name, kind) in changes {
                let change = match kind {
                    0 => LibraryChange::Delete(name),
                    1 => LibraryChange::Put(library(&name, &[&name])),
                    _ => LibraryChange::Put(library(&name, &[&name.repeat(2), &name.repeat(3)])),
                };
                prop_assert_eq!(&LibraryChange::from_bytes(&change.to_bytes()).unwrap(), &change);
                libraries.change(&change);
            }
            prop_assert_eq!(&Libraries::from_bytes(&libraries.to_bytes()).unwrap(), &libraries);
            let (payload, codes) = (libraries.dump(), libraries.iter().map(|it| it.code.clone()));
            prop_assert_eq!(Libraries::codes_in(&payload), Some(codes.collect()));
            prop_assert_eq!(Libraries::codes_in(&payload[1..]), None);
        }
    }
}
