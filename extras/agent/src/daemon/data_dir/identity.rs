//! Tells whether two runs of an agent belong to one cluster.

use serde::{Deserialize, Serialize};

/// The settings that decide which other agents an agent can exchange packets with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    pub label: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub also_accept_label: Option<String>,
    /// `None` if the record does not say, so that only its label counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<AcceptedKeys>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedKeys {
    pub ids: Vec<String>,
    pub accepts_cleartext: bool,
}

impl ClusterIdentity {
    /// Returns whether one of two agents with these settings accepts packets of the other. That is
    /// so for consecutive steps in the rotation of a label or key.
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        let shares_key = match (&self.keys, &other.keys) {
            (Some(ours), Some(theirs)) => {
                (ours.accepts_cleartext && theirs.accepts_cleartext)
                    || ours.ids.iter().any(|id| theirs.ids.contains(id))
            }
            _ => true,
        };
        shares_key && self.shares_label(other)
    }

    pub fn shares_label(&self, other: &Self) -> bool {
        self.accepts_label(&other.label) || other.accepts_label(&self.label)
    }

    fn accepts_label(&self, label: &str) -> bool {
        self.label == label || self.also_accept_label.as_deref() == Some(label)
    }
}
