//! The extensions that run the layers in the member's task. None of them knows the `Cluster`.

pub(crate) mod coordinates;
pub(crate) mod messages;
pub(crate) mod monitors;
pub(crate) mod query;
pub(crate) mod state;
pub(crate) mod views;
mod voter_file;
