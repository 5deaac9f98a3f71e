//! The data that lies between the worlds. The files beside this folder act on it.

pub mod backups;
pub mod inspectors;
pub mod links;
pub mod listeners;
pub mod ownership;
pub mod past;
pub mod removals;
pub mod restores;
pub mod setters;
pub mod tellers;
pub mod transactions;
