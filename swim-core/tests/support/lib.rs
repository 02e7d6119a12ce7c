//! Code that the tests of several crates share.

mod free_address;
#[cfg(feature = "proptest")]
mod random_cases;
mod skip;

pub use free_address::{free_address, member_address};
#[cfg(feature = "proptest")]
pub use random_cases::random_cases;
pub use skip::{lacks_ipv6, skip};
