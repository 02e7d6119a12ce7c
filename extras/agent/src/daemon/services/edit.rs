//! Incremental edits that applications make to one service and its checks.

use super::definition::{Check, ServiceDefinition};

/// An edit to the service with a given ID.
pub enum ServiceEdit {
    /// Adds the service, or replaces it together with all of its checks.
    Replace(ServiceDefinition),
    /// Adds or replaces the service but keeps its other checks, as Consul does. Nomad and Vault
    /// register their checks in separate requests.
    Merge(ServiceDefinition),
    /// Adds a check, or replaces the check that has the same ID.
    AddCheck(Check),
    RemoveCheck(String),
}

impl ServiceEdit {
    /// Applies the edit to the `previous` definition of the service `id`, and returns the new
    /// definition.
    ///
    /// # Errors
    ///
    /// Returns an error if a check is edited on a service that does not exist, or if the result is
    /// invalid.
    pub fn apply(
        &self,
        id: &str,
        previous: Option<&ServiceDefinition>,
    ) -> Result<ServiceDefinition, String> {
        let mut service = match (self, previous) {
            (Self::Replace(service) | Self::Merge(service), _) | (_, Some(service)) => {
                service.clone()
            }
            (_, None) => return Err(format!("ServiceID {id:?} does not exist")),
        };
        match self {
            Self::Replace(_) => {}
            Self::Merge(new) => {
                for check in previous.iter().flat_map(|previous| &previous.checks) {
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
        service.finalize()
    }
}
