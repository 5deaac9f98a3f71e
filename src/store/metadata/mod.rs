//! The list of all kinds of [`Metadata`], and their parts in snapshots, digests and memory.
//!
//! With several groups, metadata changes in the log of the metadata group alone. The other groups
//! take a copy (`copy.rs`), which gossip brings them.

mod copy;
pub mod script_bound;
pub mod scripts;

use std::ops::RangeBounds;
use std::sync::Arc;

use nodesync_base::codec::{Malformed, Reader};
use nodesync_base::types::{
    DeclaredPolicies, DeclaredSettings, Encryption, Level, Metadata, Replicated,
};
use nodesync_search::Catalog;

use copy::Framing::{self, Bare, Delimited, Marked};
pub use copy::{brings_users, completes_metadata, downgrade_metadata};

/// Makes [`SharedMetadata`] and [`MetadataSnapshot`], each with a field for every kind.
macro_rules! kinds {
    ($($name:ident: $kind:ty, section $section:literal, $framing:expr;)*) => {
        const KINDS: &[Kind] = &[$(Kind {
            level: <$kind>::LEVEL,
            section: $section,
            framing: $framing,
            digest: |shared| shared.$name.digest(),
            is_default: |snapshot| snapshot.$name.is_default(),
            encode: |snapshot, out| nodesync_base::codec::ByteForm::put(&*snapshot.$name, out),
            decode: |snapshot, reader| {
                nodesync_base::codec::ByteForm::take(reader)
                    .map(|value| snapshot.$name = Arc::new(value))
            },
        }),*];

        /// All metadata as of the last applied entry.
        #[derive(Debug, Default)]
        pub struct SharedMetadata {
            $(pub(super) $name: Arc<Replicated<$kind>>,)*
        }

        /// The values of all kinds of metadata. Later changes do not affect them.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct MetadataSnapshot {
            $(#[doc = concat!("The ", stringify!($name), ".")] pub $name: Arc<$kind>,)*
        }

        impl SharedMetadata {
            /// The present values. Only the writer's thread is sure to get those of one index.
            pub fn snapshot(&self) -> MetadataSnapshot {
                MetadataSnapshot { $($name: self.$name.get()),* }
            }

            /// Replaces all values.
            pub(super) fn restore(&self, snapshot: MetadataSnapshot) {
                $(self.$name.restore(snapshot.$name);)*
            }

            /// A number that grows with each change that gossip must spread at once.
            pub fn gossip_revision(&self) -> u64 {
                0 $(+ if <$kind>::TRIGGERS_GOSSIP { self.$name.revision() } else { 0 })*
            }

            /// The bytes that count against `maxmemory`.
            pub(super) fn memory(&self) -> usize {
                0 $(+ self.$name.memory())*
            }
        }
    };
}

// The order and the numbers are a part of the formats. A new kind goes last, with a free section of
// snapshots (`snapshot/mod.rs`) and `Delimited` with the next lower mark.
kinds! {
    users: nodesync_base::types::Users, section 5, Bare;
    libraries: nodesync_base::types::libraries::Libraries, section 50, Marked(0xff);
    policies: nodesync_base::types::EvictionPolicies, section 10, Marked(0xfe);
    catalog: nodesync_search::Catalog, section 13, Delimited(0xfd);
    declared_policies: nodesync_base::types::DeclaredPolicies, section 23, Delimited(0xfc);
    encryption: nodesync_base::types::Encryption, section 24, Delimited(0xfb);
    declared_settings: nodesync_base::types::DeclaredSettings, section 25, Delimited(0xfa);
    quotas: nodesync_base::types::Quotas, section 27, Delimited(0xf9);
}

/// One kind of metadata without its type, for the code that treats all kinds alike.
pub(super) struct Kind {
    level: Level,
    /// The number of its section in a snapshot.
    pub section: u8,
    framing: Framing,
    digest: fn(&SharedMetadata) -> u64,
    pub is_default: fn(&MetadataSnapshot) -> bool,
    pub encode: fn(&MetadataSnapshot, &mut Vec<u8>),
    pub decode: fn(&mut MetadataSnapshot, &mut Reader<'_>) -> Result<(), Malformed>,
}

/// The kinds that came with these feature levels, the oldest first.
pub(super) fn kinds(
    levels: impl RangeBounds<Level>,
) -> impl DoubleEndedIterator<Item = &'static Kind> {
    KINDS.iter().filter(move |kind| levels.contains(&kind.level))
}

impl SharedMetadata {
    /// The digest of the kinds that came with these feature levels.
    pub(super) fn digest(&self, levels: impl RangeBounds<Level>) -> u64 {
        kinds(levels).fold(0, |digest, kind| digest ^ (kind.digest)(self))
    }

    /// The public keys of the cluster.
    pub fn encryption(&self) -> Arc<Encryption> {
        self.encryption.get()
    }

    /// The values with which the members have started.
    pub fn declared_settings(&self) -> Arc<DeclaredSettings> {
        self.declared_settings.get()
    }

    /// The policies that the nodes have declared at feature level 10.
    pub fn declared_policies(&self) -> Arc<DeclaredPolicies> {
        self.declared_policies.get()
    }

    /// A handle on the definitions of indexes, which sees later changes too.
    pub fn shared_catalog(&self) -> Arc<Replicated<Catalog>> {
        Arc::clone(&self.catalog)
    }
}

#[cfg(test)]
mod tests;
