//! Tests the wire format against the vectors in `vectors.json` and the sizes in `WIRE.md`. Random
//! packets check general properties.

mod discovery;
mod encrypted;
mod hashes;
mod inspect;
mod packet_builder;
mod random;
mod released;
mod sizes;
mod specification;
mod split;
mod vectors;
