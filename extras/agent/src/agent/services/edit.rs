//! Changes that programs make to one service, step by step.

use super::definition::{Check, Definition};

/// A change of the service with one id.
pub enum Edit {
    /// Adds or replaces it.
    Replace(Definition),
    /// The same, but its other checks stay, as in Consul: Nomad and Vault register their checks in
    /// requests of their own.
    Merge(Definition),
    /// Adds a check, or replaces the one with its id.
    AddCheck(Check),
    RemoveCheck(String),
}

impl Edit {
    /// What the `former` service with this id becomes.
    ///
    /// # Errors
    ///
    /// There is none whose checks could change, or the result is not valid.
    pub fn apply(&self, id: &str, former: Option<&Definition>) -> Result<Definition, String> {
        let mut service = match (self, former) {
            (Self::Replace(service) | Self::Merge(service), _) | (_, Some(service)) => {
                service.clone()
            }
            (_, None) => return Err(format!("ServiceID {id:?} does not exist")),
        };
        match self {
            Self::Replace(_) => {}
            Self::Merge(new) => {
                for check in former.iter().flat_map(|former| &former.checks) {
                    if new.checks.iter().all(|new| new.id != check.id) {
                        service.checks.push(check.clone());
                    }
                }
            }
            Self::AddCheck(new) => {
                service.checks.retain(|check| check.id != new.id);
                service.checks.push(new.clone());
            }
            Self::RemoveCheck(id) => service.checks.retain(|check| check.id != *id),
        }
        service.complete()
    }
}
