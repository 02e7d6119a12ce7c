//! A model that works with or without a layer, so that the tests of a layer can include it too.

pub mod endurance;
