//! From damaged blocks to their keys. A block does not know its key, so a survey walks through all
//! records. It reads each cold block of a suspect file, because damage seldom comes alone.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use nodesync_base::values::cold::BlockRef;
use nodesync_store::{DamagedPage, Store};
use xxhash_rust::xxh3::xxh3_64;

/// One step looks at about this many slots and records, …
const STEP_RECORDS: usize = 1 << 17;

/// … or reads this many blocks. Then the calls of peers have their turn.
const STEP_READS: usize = 256;

/// Beyond this number, blocks are forgotten, and may be counted again.
const SEEN_BLOCKS_MAX: usize = 1 << 20;

/// Keys in the order of their insertion, each once.
#[derive(Clone, Debug, Default)]
pub struct KeyList {
    pub keys: Vec<Bytes>,
    hashes: BTreeSet<u64>,
}

impl KeyList {
    pub fn insert(&mut self, key: Bytes) {
        if self.hashes.insert(xxh3_64(&key)) {
            self.keys.push(key);
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        !self.keys.is_empty() && self.hashes.contains(&xxh3_64(key))
    }
}

/// The known damage of a node.
#[derive(Debug, Default)]
pub struct Damage {
    /// The keys that need an unreadable block.
    pub keys: KeyList,
    /// The number of different blocks that have failed since the caller last took it.
    pub new_blocks: u64,
    /// The files in which the latest survey has found damage, and those reported since.
    suspects: Vec<u32>,
    /// The blocks that have ever failed.
    seen: BTreeSet<u64>,
    is_survey_due: bool,
    survey: Option<Survey>,
}

#[derive(Debug, Default)]
struct Survey {
    files: Vec<u32>,
    next_slot: usize,
    /// The blocks to be read, with their keys.
    queue: Vec<(Bytes, BlockRef)>,
    found: KeyList,
}

fn block_id(file: u32, offset: u32) -> u64 {
    u64::from(file) << u32::BITS | u64::from(offset)
}

impl Damage {
    /// Takes in a failed read. True if its block has not failed before.
    pub fn note_failure(&mut self, file: u32, offset: u32) -> bool {
        let is_new = self.count_block(file, offset);
        // Clients may read a known block again and again.
        let is_surveyed = self.survey.as_ref().is_some_and(|it| it.files.contains(&file));
        if is_new || !is_surveyed && !self.suspects.contains(&file) {
            self.note_file(file);
        }
        is_new
    }

    /// Takes in that some part of a value file is damaged.
    pub fn note_file(&mut self, file: u32) {
        self.suspect(file);
        self.is_survey_due = true;
    }

    /// Asks for another survey, if any file is suspect: a fault may pass, and keys get renamed.
    pub fn survey_again(&mut self) {
        self.is_survey_due |= self.survey.is_none() && !self.suspects.is_empty();
    }

    pub fn is_surveying(&self) -> bool {
        self.is_survey_due || self.survey.is_some()
    }

    /// True if a read of this block has ever failed.
    pub fn has_failed(&self, block: &BlockRef) -> bool {
        self.seen.contains(&block_id(block.file.number(), block.address.offset))
    }

    fn suspect(&mut self, file: u32) {
        if !self.suspects.contains(&file) {
            self.suspects.push(file);
        }
    }

    fn count_block(&mut self, file: u32, offset: u32) -> bool {
        if self.seen.len() >= SEEN_BLOCKS_MAX {
            self.seen.clear();
        }
        let is_new = self.seen.insert(block_id(file, offset));
        self.new_blocks += u64::from(is_new);
        is_new
    }

    /// Forgets the keys that were healed, overwritten or deleted. It reads no block.
    pub fn prune(&mut self, store: &Store) {
        let mut pages = Vec::new();
        for key in mem::take(&mut self.keys).keys {
            let Some(record) = store.stored(&key) else { continue };
            let mut damaged = None;
            record.cold_blocks(&mut |block| {
                if self.has_failed(block) {
                    damaged = Some(block.address);
                }
            });
            let Some(address) = damaged else { continue };
            if record.is_partly_cold() {
                pages.push(DamagedPage { key: key.to_vec(), address });
            }
            self.keys.insert(key);
        }
        store.damage.set_damaged_pages(pages);
    }

    /// Does one step of a survey, if one is due. True if it has ended.
    pub fn advance(&mut self, store: &Store) -> bool {
        if self.survey.is_none() && mem::take(&mut self.is_survey_due) {
            self.survey =
                Some(Survey { files: mem::take(&mut self.suspects), ..Survey::default() });
        }
        let Some(mut survey) = self.survey.take() else { return false };
        let has_seen_all = survey.gather(store);
        for (key, block) in survey.queue.split_off(survey.queue.len().saturating_sub(STEP_READS)) {
            if block.check().is_err() {
                self.count_block(block.file.number(), block.address.offset);
                self.suspect(block.file.number());
                survey.found.insert(key);
            }
        }
        if has_seen_all && survey.queue.is_empty() {
            self.keys = survey.found;
            self.prune(store);
            return true;
        }
        self.survey = Some(survey);
        false
    }
}

impl Survey {
    /// Queues the suspect blocks of the next slots. True after the last slot.
    fn gather(&mut self, store: &Store) -> bool {
        let (mut work, first) = (0, self.next_slot);
        for slot in store.slots.used().filter(|slot| *slot >= first) {
            if work >= STEP_RECORDS || self.queue.len() >= STEP_READS {
                return false;
            }
            let cold = store.slots.sorted_slot(slot, &mut |record| {
                work += 1;
                let in_suspect_file = |block: &BlockRef| self.files.contains(&block.file.number());
                // The pages of a collection are not walked under the lock of its slot.
                record.is_partly_cold() || record.block().is_some_and(in_suspect_file)
            });
            for record in cold {
                let key = Bytes::copy_from_slice(record.key());
                record.cold_blocks(&mut |block| {
                    if self.files.contains(&block.file.number()) {
                        self.queue.push((key.clone(), block.clone()));
                    }
                });
            }
            (work, self.next_slot) = (work + 1, slot + 1);
        }
        true
    }
}
