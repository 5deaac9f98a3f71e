//! The units of the rows in `table.rs`.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use nodesync_base::types::{Consistency, EvictionPolicies, Level, PolicyChange};

use super::values::{ByteSize, ConsistencyArg, Io, Switch};

/// Converts a flag into the value of a setting, and that into its text for CONFIG GET.
pub trait Unit<Flag, Value> {
    fn value(flag: &Flag) -> Value;
    fn text(value: &Value) -> String;
}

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
    YesNo { (Switch => bool) |it| *it == Switch::Yes, |it| if *it { "yes" } else { "no" }.into(); }
    Millis { (u64 => Duration) |it| Duration::from_millis(*it), |it| it.as_millis().to_string(); }
    Seconds { (u64 => Duration) |it| Duration::from_secs(*it), |it| it.as_secs().to_string(); }
    Bytes {
        (ByteSize => usize) |it| it.0, usize::to_string;
        (ByteSize => u64) |it| it.0 as u64, u64::to_string;
        (Option<ByteSize> => Option<usize>) |it| it.map(|bytes| bytes.0), or_empty;
    }
    File {
        (Option<PathBuf> => Option<PathBuf>) Option::clone, path;
        // As in Redis, an empty name means no file.
        (Option<OsString> => Option<PathBuf>)
            |it| it.as_ref().filter(|name| !name.is_empty()).map(PathBuf::from), path;
    }
    Choice {
        (ConsistencyArg => Consistency) |it| (*it).into(), |it| it.as_str().into();
        (Io => Io) Io::clone, |it| it.as_str().into();
        (Option<u8> => Level) |it| it.map_or(Level::NEWEST, Level), Level::to_string;
        (Option<PolicyChange> => Option<PolicyChange>)
            Option::clone, |it| EvictionPolicies::of(it.as_ref()).to_string();
    }
    // The other words of each line are secret.
    FirstWords { (Vec<String> => Vec<String>) Vec::clone, |it| first_words(it); }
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
