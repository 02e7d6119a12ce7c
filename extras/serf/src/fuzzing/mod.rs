//! The drivers that the fuzz targets run, and with which the tests replay the corpus.
#![allow(clippy::arithmetic_side_effects, clippy::expect_used, reason = "a panic is a finding")]

mod serf;
mod serf_tcp;

pub use serf::serf;
pub use serf_tcp::serf_tcp;
