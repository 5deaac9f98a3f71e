//! Loads the cold values of writes before the writer needs them.
