//! Runs the fuzz targets without a fuzzer.

mod corpus;
mod node;
