//! Code that the tests of several crates share.

mod free_address;
mod namespace;
mod panics;
#[cfg(feature = "proptest")]
mod random_cases;
#[cfg(feature = "schedules")]
pub mod schedules;
mod search;
mod skip;
mod temp_dir;

pub use free_address::{free_address, member_address};
pub use namespace::enter_namespaces;
pub use panics::without_panic_messages;
#[cfg(feature = "proptest")]
pub use random_cases::random_cases;
pub use search::{in_parallel, replay_saved_cases, saved_cases, search_seeds, test_rng_seeds};
pub use skip::{lacks_ipv6, skip};
pub use temp_dir::TempDir;
