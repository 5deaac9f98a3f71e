//! The macro that generates the types, checks and descriptions of the settings in `table.rs`, so
//! that each setting is declared only once. A row has this form:
//!
//! ```text
//! /// The help
//! #[arg(…)]
//! flag: Type => field: Type as Unit, Scope where |value| is_valid => "complaint";
//! ```
//!
//! The attributes give clap the flag, the variable and the default. Both kinds of file take their
//! names from clap. The unit (`units.rs`) makes the value in `Config`, and its text for CONFIG GET.
//! All parts after the first type are optional. The fields of `Config` that combine several flags
//! are listed with their expressions.

/// Whether a setting belongs to one node or to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Each node has its own value.
    Node,
    /// Each node has its own value, and the members of a Raft group must agree.
    Uniform,
    /// The Raft log holds one value for the cluster. A node's setting replaces it only after the
    /// operator has edited that setting.
    Cluster,
}

/// The name of the setting in this field.
macro_rules! name {
    ($flag:ident) => {{
        static NAME: LazyLock<String> = LazyLock::new(|| stringify!($flag).replace('_', "-"));
        NAME.as_str()
    }};
}

macro_rules! settings {
    (
        $(#[$args_meta:meta])*
        pub struct NodeArgs {$(
            $(#[$($meta:tt)*])*
            $flag:ident: $type:ty $(=> $field:ident: $value:ty as $unit:ident)?
            $(, $scope:ident $([$($inner:literal),*])?)? $(where $is_valid:expr => $rule:literal)?;
        )*}

        $(#[$further_meta:meta])*
        pub struct FurtherArgs {$(
            $(#[$($meta2:tt)*])*
            $flag2:ident: $type2:ty => $method:ident: $value2:ty as $unit2:ident
            $(, $scope2:ident)? $(where $is_valid2:expr => $rule2:literal)?;
        )*}

        $(#[$config_meta:meta])*
        pub struct Config($args:ident, $problems:ident) {$(
            $(#[$combined_meta:meta])* $combined:ident: $combined_type:ty = $expression:expr;
        )*}
    ) => {
        $(#[$args_meta])*
        pub struct NodeArgs {
            $($(#[$($meta)*])* pub $flag: $type,)*
        }

        $(#[$further_meta])*
        pub struct FurtherArgs {
            $($(#[$($meta2)*])* pub $flag2: $type2,)*
            #[command(flatten)]
            pub(super) explicit: Explicit,
            #[arg(skip)]
            #[doc(hidden)] // For the program and its tools.
            pub given: Arc<GivenSettings>,
        }

        $(#[$config_meta])*
        pub struct Config {
            $($(#[$combined_meta])* pub $combined: $combined_type,)*
            $($(
                #[doc = concat!("The value of [`NodeArgs::", stringify!($flag), "`].")]
                pub $field: $value,
            )?)*
        }

        impl NodeArgs {
            /// The scope of the setting with this name.
            #[doc(hidden)] // For the program and its tools.
            pub fn scope(name: &str) -> Scope {
                let all = [
                    $($((name!($flag), Scope::$scope), $($(($inner, Scope::$scope),)*)?)?)*
                    $($((name!($flag2), Scope::$scope2),)?)*
                ];
                all.iter().find(|(own, _)| *own == name).map_or(Scope::Node, |(_, scope)| *scope)
            }

            /// Adds a problem for each value that its row refuses.
            pub(super) fn check_rows(&self, problems: &mut Problems) {
                $($(problems.require(name!($flag), &self.$flag, $is_valid, $rule);)?)*
                $($(problems.require(name!($flag2), &self.further.$flag2, $is_valid2, $rule2);)?)*
            }
        }

        impl Config {
            $(
                #[doc = concat!("The value of [`FurtherArgs::", stringify!($flag2), "`].")]
                pub fn $method(&self) -> $value2 {
                    units::$unit2::value(&self.further.$flag2)
                }
            )*

            pub(super) fn from_rows($args: NodeArgs, $problems: &mut Problems) -> Config {
                $(let $combined: $combined_type = $expression;)*
                Config { $($combined,)* $($($field: units::$unit::value(&$args.$flag),)?)* }
            }

            /// The names and values of the rows that have a unit.
            pub(super) fn describe_rows(&self) -> Vec<(&'static str, String)> {
                vec![
                    $($((name!($flag), <units::$unit as Unit<$type, _>>::text(&self.$field)),)?)*
                    $((name!($flag2), <units::$unit2 as Unit<$type2, _>>::text(&self.$method())),)*
                ]
            }
        }
    };
}

pub(super) use {name, settings};
