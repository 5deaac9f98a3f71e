//! The recipes of the manual. Each function names its page, and follows it step by step.

mod data;
mod members;
mod secrets;
mod settings;

use crate::operator::Operator;

macro_rules! recipes {
    ($($recipe:ident: $name:literal, $weight:literal, $follow:path;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Recipe {
            $($recipe,)*
        }

        impl Recipe {
            pub const ALL: &[Recipe] = &[$(Recipe::$recipe,)*];

            /// Its name in `NODESYNC_LIFE_RECIPES`, its share of the draws, and its steps.
            fn row(self) -> (&'static str, usize, fn(&mut Operator)) {
                match self {
                    $(Recipe::$recipe => ($name, $weight, $follow),)*
                }
            }
        }
    };
}

recipes! {
    AddMember: "add", 3, members::add;
    ReplaceMember: "replace", 4, members::replace;
    RemoveMember: "remove", 3, members::remove;
    MoveMember: "move", 1, members::move_one;
    MoveCluster: "move-all", 1, members::move_all;
    AddGroup: "add-group", 2, members::add_group;
    RemoveGroup: "remove-group", 3, members::remove_group;
    RotatePassword: "password", 3, secrets::rotate_password;
    RotatePeerSecret: "peer-secret", 2, secrets::rotate_peer_secret;
    RenewCertificates: "certificates", 2, secrets::renew_certificates;
    ChangeAuthority: "authority", 1, secrets::change_authority;
    RotateKey: "key", 2, secrets::rotate_key;
    EditSetting: "edit", 2, settings::edit;
    MendFiles: "mend-files", 2, settings::mend_files;
    Upgrade: "upgrade", 8, settings::upgrade;
    BackUp: "backup", 2, data::back_up;
    UndoFlush: "undo", 2, data::undo_flush;
    Restore: "restore", 4, data::restore;
}

impl Recipe {
    pub fn name(self) -> &'static str {
        self.row().0
    }

    pub fn named(name: &str) -> Recipe {
        let names = Vec::from_iter(Recipe::ALL.iter().map(|recipe| recipe.name()));
        let position = names.iter().position(|known| *known == name);
        Recipe::ALL[position.unwrap_or_else(|| panic!("{name} is none of {names:?}"))]
    }

    /// Draws one of the allowed recipes that fit the cluster as it is.
    pub fn draw(operator: &mut Operator, allowed: &[Recipe]) -> Option<Recipe> {
        let fitting = allowed.iter().filter(|recipe| recipe.fits(operator));
        let lots = Vec::from_iter(fitting.flat_map(|recipe| vec![*recipe; recipe.row().1]));
        (!lots.is_empty()).then(|| operator.any(&lots))
    }

    pub fn follow(self, operator: &mut Operator) {
        let (name, _, follow) = self.row();
        operator.note(format!("RECIPE {name}"));
        follow(operator);
    }

    fn fits(self, operator: &Operator) -> bool {
        let (site, is_old) = (&operator.site, operator.is_before_upgrade());
        let sizes = || site.groups().into_iter().map(|group| site.members(group).len());
        match self {
            Recipe::Upgrade => is_old,
            Recipe::AddMember => sizes().any(|size| size < members::MEMBERS_MAX),
            Recipe::ReplaceMember => sizes().any(|size| size >= 3),
            Recipe::AddGroup => sizes().count() == 1,
            Recipe::RemoveGroup => sizes().count() > 1,
            Recipe::RotatePassword => !is_old || site.peer_secret.is_some(),
            Recipe::RotatePeerSecret
            | Recipe::RenewCertificates
            | Recipe::ChangeAuthority
            | Recipe::BackUp
            | Recipe::UndoFlush => true,
            // In these, 0.4.0 has the faults that 0.5.0 has mended.
            _ if is_old => false,
            Recipe::RemoveMember => sizes().any(|size| size >= 3),
            Recipe::MendFiles => site.machines.iter().any(|machine| machine.has_stale_file()),
            Recipe::MoveMember
            | Recipe::MoveCluster
            | Recipe::RotateKey
            | Recipe::EditSetting
            | Recipe::Restore => true,
        }
    }
}
