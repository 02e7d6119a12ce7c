//! Tests the wire format against its specification, using the vectors and sizes in `WIRE.md`.
//! Random packets check general properties.

mod discovery;
mod draft;
mod encrypted;
mod hashes;
mod inspect;
mod random;
mod released;
mod sizes;
mod specification;
mod split;
mod vectors;
