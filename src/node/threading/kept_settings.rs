//! Carries the values of CONFIG SET through a restart that the node makes by itself. No operator
//! has asked for that restart, so no operator would set them again. The values travel to the new
//! process as JSON in an environment variable.

use parking_lot::Mutex;

/// A longer value is not kept, because Linux starts no program with a variable above 128 KiB.
const VALUE_LEN_MAX: usize = 4 << 10;

/// The latest value of each setting that CONFIG SET has changed, the oldest change first.
#[derive(Default)]
pub struct KeptSettings(Mutex<Vec<(String, String)>>);

impl KeptSettings {
    /// Notes a change.
    pub(crate) fn set(&self, name: &str, value: &str) {
        let mut settings = self.0.lock();
        settings.retain(|(known, _)| known != name);
        if value.len() <= VALUE_LEN_MAX {
            settings.push((name.into(), value.into()));
        }
    }

    /// The names with their values.
    pub(crate) fn list(&self) -> Vec<(String, String)> {
        self.0.lock().clone()
    }

    /// The settings as the value of an environment variable. It may hold a password.
    pub fn encode(&self) -> String {
        let pair = |(name, value): (String, String)| vec![name, value];
        self.list().into_iter().map(pair).collect::<serde_json::Value>().to_string()
    }

    /// Takes the settings that the previous process has encoded.
    pub fn inherit(&self, encoded: &str) {
        let pairs: serde_json::Value = encoded.parse().unwrap_or_default();
        for pair in pairs.as_array().into_iter().flatten() {
            if let (Some(name), Some(value)) = (pair[0].as_str(), pair[1].as_str()) {
                self.set(name, value);
            }
        }
    }
}

/// Hides the values, because one may be a password.
impl std::fmt::Debug for KeptSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeptSettings").finish_non_exhaustive()
    }
}
