//! Fault schedules, models and checks that the cluster tests share. They work with or without a
//! layer, so the tests of a layer can include this module too.

pub mod endurance;
pub mod plan;
pub mod schedule;
