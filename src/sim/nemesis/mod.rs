//! Everything that is done to a cluster: faults, mixed-up directories, changes of members,
//! upgrades, and a founding from a backup.

mod damage;
mod directories;
mod operators;
mod roles;
pub mod seeding;
mod strikes;
mod upgrades;
