//! The operation by which a node presents a setting of the cluster.

use bytes::Bytes;
use nodesync_base::types::{ClusterSetting, SettingDeclaration};

use super::cluster::FOREIGN;
use super::transaction::decoded;
use crate::prelude::*;

const SETTINGS: u8 = FAMILY_TAG_MIN + 14;

/// Presents the value with which a node has started → `Done` if that replaces the cluster's value,
/// else `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclareSetting {
    pub declared: Box<SettingDeclaration>,
}

scope!(DeclareSetting = Scope::Metadata);
encoding!(DeclareSetting = SETTINGS {} 0 { declared });
bindings!(DeclareSetting {});

impl<'a> Operation<'a> for DeclareSetting {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::DECLARED_SETTINGS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

impl Command<'_> {
    /// The values of `requirepass` that a batch declares.
    pub fn declared_passwords(commands: &[u8]) -> Vec<Option<Bytes>> {
        let of_one = |command| match command {
            Command::DeclareSetting(DeclareSetting { declared }) => {
                (declared.setting == ClusterSetting::Password).then_some(declared.value)
            }
            _ => None,
        };
        // A start passes each entry of the log here, so decode only those that may be declarations.
        let commands = match commands {
            [SETTINGS, ..] => commands,
            [FOREIGN, rest @ ..] => Reader::new(rest).bytes("commands").unwrap_or_default(),
            _ => &[],
        };
        decoded(commands).filter_map(of_one).collect()
    }
}
