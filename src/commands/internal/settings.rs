//! The operation by which a node presents a setting of the cluster.

use nodesync_base::types::{ClusterSetting, SettingDeclaration};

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
    /// The declaration of `requirepass` with which a batch begins.
    pub fn password_declaration(commands: &[u8]) -> Option<Box<SettingDeclaration>> {
        match Command::first_with_tag(commands, SETTINGS)? {
            Command::DeclareSetting(DeclareSetting { declared }) => {
                (declared.setting == ClusterSetting::Password).then_some(declared)
            }
            _ => None,
        }
    }
}
