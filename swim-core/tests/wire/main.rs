//! Tests the wire format against its specification. They read the vectors and sizes from `WIRE.md`.
//! Random packets check general properties.

mod cut;
mod discovery;
mod draft;
mod encrypted;
mod hashes;
mod random;
mod released;
mod sizes;
mod specification;
mod vectors;

#[path = "../random_cases.rs"]
mod random_cases;
