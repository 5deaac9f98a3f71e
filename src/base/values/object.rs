//! Objects: all values but strings. The store, snapshots, DUMP, CHANGES and exports go through
//! these methods, so they name no type. Each method asks the collection or the `ValueType`.

use super::{
    Collection, CollectionRef, CommandWords, Kind, Object, ObjectRef, ObjectType, PageSink,
    PageSource, ValueType, each_object, each_type,
};
use crate::codec::pieces::Pieces;
use crate::codec::{ByteForm, Malformed, Reader, StreamReader, owned_form};

/// A [`ValueType`] that stands in the list of all types, which implements this trait.
pub trait Listed: ValueType {
    /// The value in an object, if it has this type.
    fn of(object: ObjectRef<'_>) -> Option<&Self>;

    /// The value in an object that may be changed, if it has this type.
    fn of_mut(object: &mut Object) -> Option<&mut Self>;

    /// The value as an object.
    fn into_object(self) -> Object;
}

// Each type has a tag of its own, and the flags of RESTORE have five bits for it.
const _: () = {
    let mut taken = ((2_u32 << Kind::Stream.tag()) - 1) | (1 << Kind::TimeSeries.tag());
    let mut rest = ObjectType::LISTED;
    while let [next, others @ ..] = rest {
        assert!(next.tag() < 32 && taken >> next.tag() & 1 == 0, "the tag of a type is not free");
        (taken, rest) = (taken | 1 << next.tag(), others);
    }
};

impl ObjectType {
    /// All types.
    pub fn all() -> impl Iterator<Item = ObjectType> {
        Kind::ALL.into_iter().map(ObjectType::from).chain(ObjectType::LISTED.iter().copied())
    }

    /// The type with this tag.
    pub fn of_tag(tag: u8) -> Option<ObjectType> {
        ObjectType::all().find(|it| it.tag() == tag)
    }

    /// The type with exactly this name.
    pub fn named(name: &str) -> Option<ObjectType> {
        ObjectType::all().find(|it| it.name() == name)
    }

    /// The type of collection, if it is one.
    pub fn kind(self) -> Option<Kind> {
        if let ObjectType::Collection(kind) = self { Some(kind) } else { None }
    }

    /// Its number in all encodings.
    pub const fn tag(self) -> u8 {
        each_type!(self, kind => kind.tag(), T => T::TAG)
    }

    /// The reply to TYPE.
    pub fn name(self) -> &'static str {
        each_type!(self, kind => kind.name(), T => T::NAME)
    }

    /// The number of the feature level from which on a cluster may hold it.
    pub fn level(self) -> u8 {
        each_type!(self,
            kind => match kind {
                Kind::List | Kind::Hash | Kind::Set | Kind::SortedSet => 5,
                Kind::Stream => 7,
                Kind::TimeSeries => 9,
            },
            T => T::LEVEL
        )
    }

    /// Reads an encoding that fills `bytes`.
    pub fn decode(self, bytes: &[u8]) -> Result<Object, Malformed> {
        self.read(&mut StreamReader::new(bytes))
    }

    /// Reads an encoding that fills `input`, and builds the object as its bytes arrive.
    pub fn read(self, input: &mut StreamReader<'_>) -> Result<Object, Malformed> {
        each_type!(self,
            kind => Collection::read(kind, input).map(Object::Collection),
            T => T::read(input).map(T::into_object)
        )
    }

    /// Reads the parts of [`ObjectRef::show_pages`].
    pub fn load_pages(self, source: &mut dyn PageSource) -> Result<Object, Malformed> {
        each_type!(self,
            kind => Collection::load_pages(kind, source).map(Object::Collection),
            T => T::load_pages(source).map(T::into_object)
        )
    }

    /// Reads the encoding in a payload of RESTORE, and leaves out what has expired at `time`.
    pub fn restore(self, bytes: &[u8], time: u64) -> Result<Object, Malformed> {
        each_type!(self,
            kind => Collection::decode_anew(kind, bytes).map(|mut collection| {
                collection.remove_expired(time);
                Object::Collection(collection)
            }),
            T => T::decode(bytes).map(T::into_object)
        )
    }

    /// The most [memory](ObjectRef::memory) of an object whose encoding has this length.
    pub fn memory_bound(self, encoded_len: u64) -> u64 {
        each_type!(self,
            kind => match kind {
                // A hash may be nearly all the sorted set of its expiries.
                Kind::Hash => Kind::SortedSet.weight_bound(encoded_len),
                _ => kind.weight_bound(encoded_len),
            },
            T => T::memory_bound(encoded_len)
        )
    }

    /// True if [`ObjectType::replay`] takes the command with this name.
    pub fn replays(self, name: &[u8]) -> bool {
        let names: &[&str] = each_type!(self, _ => &[], T => T::REWRITE_COMMANDS);
        names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    }

    /// The object that the commands of [`ValueType::rewrite`] build. An import reads collections
    /// in parts instead.
    pub fn replay(
        self,
        commands: &mut dyn Iterator<Item = Vec<Vec<u8>>>,
    ) -> Result<Object, Malformed> {
        let built = each_type!(self, _ => None, T => {
            let mut built = None;
            for command in commands {
                built = Some(T::replay(built, &command)?);
            }
            built.map(T::into_object)
        });
        built.ok_or(Malformed("commands of a value"))
    }
}

impl From<Kind> for ObjectType {
    fn from(kind: Kind) -> ObjectType {
        ObjectType::Collection(kind)
    }
}

impl ByteForm for ObjectType {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.tag());
    }

    fn take(reader: &mut Reader<'_>) -> Result<ObjectType, Malformed> {
        ObjectType::of_tag(reader.u8("type of a value")?).ok_or(Malformed("type of a value"))
    }
}

owned_form!(ObjectType);

impl Object {
    /// The collection, if it is one.
    pub fn collection_mut(&mut self) -> Option<&mut Collection> {
        if let Object::Collection(collection) = self { Some(collection) } else { None }
    }
}

impl<'a> ObjectRef<'a> {
    /// The collection, if it is one.
    #[inline]
    pub fn collection(self) -> Option<CollectionRef<'a>> {
        each_object!(self, held => Some(held), _ => None)
    }

    /// The length of its encoding.
    pub fn encoded_len(self) -> usize {
        each_object!(self, held => held.encoded_len(), it => it.encoded_len())
    }

    /// Calls `put` with its encoding in pieces.
    pub fn encode(self, put: &mut dyn FnMut(&[u8])) {
        each_object!(self, held => held.encode(put), it => it.encode(put));
    }

    /// Its encoding in pieces.
    pub fn pieces(self) -> Pieces<'a> {
        each_object!(self, held => held.pieces(), it => it.pieces())
    }

    /// Shows its encoding page by page.
    ///
    /// # Panics
    /// If it is a small collection in its record.
    pub fn show_pages(self, sink: &mut dyn PageSink) {
        each_object!(self, held => held.show_pages(sink), it => it.show_pages(sink));
    }

    /// Appends its encoding.
    pub fn encode_into(self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_len());
        self.encode(&mut |piece| out.extend_from_slice(piece));
    }

    /// A hash of all that it holds, which each change keeps current.
    #[inline]
    pub fn digest(self) -> u64 {
        each_object!(self, held => held.digest(), it => it.digest())
    }

    /// About its memory in bytes.
    #[inline]
    pub fn memory(self) -> usize {
        each_object!(self, held => held.weight(), it => it.memory())
    }

    /// The number of its elements, or of the parts that a command may visit.
    pub fn count(self) -> usize {
        each_object!(self, held => held.count(), it => it.count())
    }

    /// The most bytes that a clone copies when one element of it changes.
    pub fn copied_per_element(self) -> usize {
        // A collection copies a page and the branches above it, in up to two trees.
        each_object!(self, _ => 4 << 10, it => it.copied_per_element())
    }

    /// Calls `put` with the commands that build it at a missing key, from the position `from` on,
    /// until `put` returns false. Returns the position of the next command, if there is one.
    pub fn rewrite(
        self,
        key: &'a [u8],
        from: usize,
        put: &mut dyn FnMut(CommandWords<'a>) -> bool,
    ) -> Option<usize> {
        each_object!(self,
            held => held.rewrite(key, from, put),
            it => super::arguments::put_numbered(it.rewrite(key, from), from, put)
        )
    }
}
