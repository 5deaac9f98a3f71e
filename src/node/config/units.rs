//! The units of the settings in `table.rs`. A setting has three forms: the flag that clap parses,
//! the value in `Config`, and the text of CONFIG GET. A unit, such as `Millis` or `Bytes`, converts
//! between them.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use nodesync_base::types::{
    Consistency, EvictionPolicies, Level, PolicyChange, QuotaChange, Quotas,
};

use super::values::{ByteSize, ConsistencyArg, Io, Switch};

/// Converts a parsed flag into the value of a setting, and that value into its text for CONFIG GET.
pub trait Unit<Flag, Value> {
    fn value(flag: &Flag) -> Value;
    fn text(value: &Value) -> String;
}

/// Declares each unit. A row has the form `(flag type => value type) convert, show;`.
macro_rules! units {
    ($($unit:ident {
        $($(impl<$generic:ident>)? ($flag:ty => $value:ty) $convert:expr, $show:expr;)*
    })*) => {$(
        pub struct $unit;
        $(impl$(<$generic: Clone + Display>)? Unit<$flag, $value> for $unit {
            fn value(flag: &$flag) -> $value {
                let convert: fn(&$flag) -> $value = $convert;
                convert(flag)
            }

            fn text(value: &$value) -> String {
                let show: fn(&$value) -> String = $show;
                show(value)
            }
        })*
    )*};
}

units! {
    Plain { impl<T> (T => T) T::clone, T::to_string; }
    Optional { impl<T> (Option<T> => Option<T>) Option::clone, or_empty; }
    YesNo { (Switch => bool) |on| *on == Switch::Yes, |on| if *on { "yes" } else { "no" }.into(); }
    Millis {
        (u64 => Duration) |ms| Duration::from_millis(*ms), |time| time.as_millis().to_string();
    }
    Seconds {
        (u64 => Duration) |secs| Duration::from_secs(*secs), |time| time.as_secs().to_string();
    }
    Bytes {
        (ByteSize => usize) |size| size.0, usize::to_string;
        (ByteSize => u64) |size| size.0 as u64, u64::to_string;
        (Option<ByteSize> => Option<usize>) |size| size.map(|bytes| bytes.0), or_empty;
    }
    File {
        (Option<PathBuf> => Option<PathBuf>) Option::clone, path;
        // As in Redis, an empty name means no file.
        (Option<OsString> => Option<PathBuf>)
            |file| file.as_ref().filter(|name| !name.is_empty()).map(PathBuf::from), path;
    }
    Choice {
        (ConsistencyArg => Consistency) |mode| (*mode).into(), |mode| mode.as_str().into();
        (Io => Io) Io::clone, |mode| mode.as_str().into();
        (Option<u8> => Level) |level| level.map_or(Level::NEWEST, Level), Level::to_string;
        (Option<PolicyChange> => Option<PolicyChange>)
            Option::clone, |change| EvictionPolicies::of(change.as_ref()).to_string();
        (Option<QuotaChange> => Option<QuotaChange>)
            Option::clone, |change| Quotas::of(change.as_ref()).to_string();
    }
    // For `--rename-command`: CONFIG GET shows the renamed commands, but not their new names, which
    // are secret.
    FirstWords { (Vec<String> => Vec<String>) Vec::clone, |lines| first_words(lines); }
}

pub fn or_empty<T: Display>(value: &Option<T>) -> String {
    value.as_ref().map(T::to_string).unwrap_or_default()
}

pub fn path(path: &Option<PathBuf>) -> String {
    or_empty(&path.as_ref().map(|path| path.display()))
}

fn first_words(lines: &[String]) -> String {
    let words = lines.iter().filter_map(|line| line.split(' ').next());
    let mut words: Vec<String> = words.map(str::to_ascii_lowercase).collect();
    words.sort();
    words.join(" ")
}
