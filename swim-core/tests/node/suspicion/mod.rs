//! Suspicions, from the first accusation to the refutation or the death.

mod corrections;
mod deaths;
mod stalls;
mod timeout;
