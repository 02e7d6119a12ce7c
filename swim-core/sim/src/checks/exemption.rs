//! The exemptions from the guarantees, which `CHECKS.md` states under the same names.
//!
//! An oracle that is about to overlook something asks `ClusterView::grants` first. A test can
//! therefore revoke one exemption, and show that its saved schedule fails without it.

/// Defines the variants, their list and their names together, so that a test cannot miss one.
macro_rules! exemptions {
    ($($variant:ident = $name:literal,)+) => {
        /// A situation in which a guarantee does not hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Exemption {
            $(#[doc = $name] $variant,)+
        }

        impl Exemption {
            /// Every exemption, with its name in the documentation.
            pub const ALL: &[(Self, &str)] = &[$((Self::$variant, $name),)+];
        }
    };
}

exemptions! {
    SharedId = "Shared ID",
    SmallTable = "Small table",
    SilentTombstone = "Silent tombstone",
    UnorderedRestart = "Unordered restart",
    SimultaneousMoves = "Simultaneous moves",
    MissedMove = "Missed move",
    Eviction = "Eviction",
    NewPeer = "New peer",
    Backoff = "Backoff",
    DistantDevice = "Distant device",
    MissedGossip = "Missed gossip",
    ReturnTime = "Return time",
    SimultaneousDeath = "Simultaneous death",
    UninformedRelays = "Uninformed relays",
    LeaveInIsolation = "Leave in an isolation",
    Strangers = "Strangers",
    DuplicatesAsSeeds = "Duplicates as seeds",
    Search = "Search",
    TooManyLostPeers = "Too many lost peers",
    SupersededPeer = "Superseded peer",
    SoleSurvivor = "Sole survivor",
    Backlog = "Backlog",
    ClockWarning = "Clock warning",
}
