//! Adds, edits and removes local services, for clients and for the configuration.
//!
//! A registration through Consul's API takes these steps:
//!
//! 1. `consul/routes.rs` checks the client's access, and `consul/registration.rs` builds a
//!    `ServiceDefinition` from the JSON fields. The `--service` option is parsed into the same type
//!    (`daemon/services/definition.rs`).
//! 2. `daemon/services/registration.rs` validates the change against the indexes of
//!    `daemon/services/service_table.rs`, runs each health check once, publishes the service as a
//!    state entry, and starts a task for each check. The entry is replicated like any other.
//! 3. On another agent, `consul/catalog.rs` takes the changed instances from the catalog's
//!    `ChangeFeed`. Each gets a new index (`consul/change_index.rs`), which wakes the blocking
//!    query of a load balancer in `consul/catalog_api.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swim_cluster::services::{RegisterError, ServiceEntry};
use tokio::sync::MutexGuard;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::LocalServices;
use super::definition::ServiceDefinition;
use super::edit::ServiceEdit;
use super::local_service::AbortOnDrop;
use super::periodic_checker::ServiceWithInitialChecks;
use super::port_watcher::PortWatcher;
use super::registry::{Additions, Registry, ServiceSelector, additions, log_health};
use crate::daemon::persistent_map::ChangeError;
use crate::daemon::state_space::{EntryChanges, StateEntry};
use crate::print::escape_unprintable;

/// How many times an edit is attempted when concurrent edits keep changing the same service. At
/// least one of the competing edits succeeds per attempt, so this is also the number of clients
/// that can add checks to one service at once.
const MAX_EDIT_ATTEMPTS: usize = 2 * ServiceEntry::MAX_CHECKS;

const NO_SERVICES: ServiceSelector<'static> = ServiceSelector::Named(&[]);

impl LocalServices {
    /// Removes some services and adds others. An added service replaces any existing service with
    /// the same ID.
    ///
    /// # Errors
    ///
    /// Returns an error if a service to remove does not exist, a service is defined in the
    /// configuration, a check ID is already in use, or the per-node state or the catalog is full.
    pub async fn remove_and_add(
        &self,
        remove: ServiceSelector<'_>,
        add: Vec<ServiceDefinition>,
    ) -> Result<(), ChangeError> {
        if !add.is_empty() {
            self.validate_before_checks(remove, &add, &*self.lock_for_change().await?).await?;
        }
        let checked = ServiceWithInitialChecks::run_initial_checks(&self.0.swim, add).await;
        self.apply_changes_and_save(remove, checked, self.lock_for_change().await?).await
    }

    /// Applies an edit to the service with this ID, adding the service if necessary. The edit is
    /// retried if the service changes while the initial checks run.
    ///
    /// # Errors
    ///
    /// Returns an error if the edit does not apply to the current service, or for the same reasons
    /// as [`remove_and_add`](Self::remove_and_add).
    pub async fn edit(&self, id: &str, edit: &ServiceEdit) -> Result<(), ChangeError> {
        for _ in 0..MAX_EDIT_ATTEMPTS {
            let registry = self.lock_for_change().await?;
            let previous = registry.definition(id);
            let edited = [edit.apply(id, previous.as_deref()).map_err(ChangeError::Rejected)?];
            self.validate_before_checks(NO_SERVICES, &edited, &registry).await?;
            drop(registry);
            let checked = ServiceWithInitialChecks::run_initial_checks(&self.0.swim, edited).await;
            let registry = self.lock_for_change().await?;
            if registry.definition(id) == previous {
                return self.apply_changes_and_save(NO_SERVICES, checked, registry).await;
            }
        }
        Err(ChangeError::Busy(format!("too many concurrent changes to {id:?}; try again")))
    }

    /// Applies the service changes from a configuration reload. Services that were registered at
    /// runtime are kept, unless the new configuration also defines them.
    ///
    /// # Errors
    ///
    /// Returns an error if a new check has the same ID as a check of a registered service, the
    /// per-node state or the catalog is full, or the agent has shut down. Nothing is changed then.
    pub async fn reload(
        &self,
        before: &[ServiceDefinition],
        now: &[ServiceDefinition],
    ) -> Result<(), String> {
        let before = additions(before);
        let new = now.iter().filter(|it| before.get(&it.entry_key()) != Some(it)).cloned();
        let checked = ServiceWithInitialChecks::run_initial_checks(&self.0.swim, new).await;
        let configured: BTreeSet<_> = now.iter().map(ServiceDefinition::entry_key).collect();
        let mut registry = self.0.registry.lock().await;
        let mut removed = &registry.configured_keys - &configured;
        let added = additions(checked.iter().map(|it| &*it.definition));
        removed.extend(registry.keys_replaced_by(&added));
        registry.validate_change(&removed, &added)?;
        self.apply_changes(&removed, checked, &mut registry).await?;
        configured.iter().for_each(|key| registry.saved.changes.registered.remove(key));
        registry.configured_keys = configured;
        registry.saved.queue_write();
        Ok(())
    }

    /// Refuses a change that would fail whatever the results of its checks, so that none is run.
    async fn validate_before_checks(
        &self,
        remove: ServiceSelector<'_>,
        add: &[ServiceDefinition],
        registry: &Registry,
    ) -> Result<(), ChangeError> {
        let added = additions(add);
        let removed = validate_request(remove, &added, registry)?;
        self.validate_catalog_share(&removed, &added).map_err(ChangeError::Rejected)?;
        let mut entries = EntryChanges::from_iter(removed.into_iter().map(|key| (key, None)));
        let healthy = |it: &ServiceDefinition| Some(StateEntry::instance(it.healthy_entry()));
        entries.extend(added.into_iter().map(|(key, definition)| (key, healthy(definition))));
        self.0.space.validate(&entries).await.map_err(ChangeError::Rejected)
    }

    /// Checks that the catalog has room for a change. It keeps a reserve for failures.
    fn validate_catalog_share(
        &self,
        removed: &BTreeSet<String>,
        added: &Additions<'_>,
    ) -> Result<(), String> {
        let removed = removed.iter().map(|key| (key, None));
        let added = added.iter().map(|(key, it)| (key, Some(it.healthy_entry().to_string())));
        match self.0.catalog.validate_update(&Vec::from_iter(removed.chain(added))) {
            Err(error @ RegisterError::OverBudget) => Err(error.to_string()),
            // A state that is full of texts has room all the same.
            _ => Ok(()),
        }
    }

    async fn apply_changes_and_save(
        &self,
        remove: ServiceSelector<'_>,
        checked: Vec<ServiceWithInitialChecks>,
        mut registry: MutexGuard<'_, Registry>,
    ) -> Result<(), ChangeError> {
        let added = additions(checked.iter().map(|it| &*it.definition));
        let removed = validate_request(remove, &added, &registry)?;
        let registered: Vec<_> = added.into_iter().map(|(key, it)| (key, it.clone())).collect();
        self.apply_changes(&removed, checked, &mut registry)
            .await
            .map_err(ChangeError::Rejected)?;
        registry.saved.changes.registered.extend(registered);
        let saving = registry.saved.save();
        drop(registry);
        saving.await
    }

    /// Removes and adds services in one state update, so that other members see all of the changes
    /// atomically. The caller then records what it has registered, and queues a write.
    pub(super) async fn apply_changes(
        &self,
        removed: &BTreeSet<String>,
        added: Vec<ServiceWithInitialChecks>,
        registry: &mut Registry,
    ) -> Result<(), String> {
        self.validate_catalog_share(removed, &additions(added.iter().map(|it| &*it.definition)))?;
        let mut maintenance = registry.maintenance_after_renaming(&added);
        removed.iter().for_each(|key| maintenance.remove(key));
        let mut entries: BTreeMap<_, _> = removed.iter().map(|key| (key.clone(), None)).collect();
        let mut built = Vec::new();
        for service in &added {
            // DNS and probes run on this thread too.
            consume_budget().await;
            let key = service.definition.entry_key();
            let service = registry.build_service(service, Instant::now());
            let entry = service.published_entry(maintenance.get(&key));
            entries.insert(key, Some(StateEntry::instance(entry)));
            built.push(service);
        }
        self.0.space.update(entries).await?;
        removed.iter().for_each(|key| registry.remove(key));
        for service in &added {
            self.warn_if_port_is_reused(&service.definition, registry);
        }
        built.into_iter().for_each(|service| registry.insert(service));
        self.start_services(added, registry);
        registry.saved.changes.maintenance = maintenance;
        registry.save_ttl_reports();
        Ok(())
    }

    /// Logs the state of services that have been published, and starts their tasks.
    pub(super) fn start_services(
        &self,
        services: Vec<ServiceWithInitialChecks>,
        registry: &mut Registry,
    ) {
        if services.iter().any(|service| !service.checkers.is_empty()) {
            // Rescan the ports, because the application may have opened its port just before
            // registering.
            self.0.ports.get_or_init(PortWatcher::start).rescan();
        }
        for ServiceWithInitialChecks { definition, checkers } in services {
            let key = definition.entry_key();
            let Some(local) = registry.services.get_mut(&key) else { continue };
            // One request can add the same service twice, in which case the last definition wins.
            if !Arc::ptr_eq(&local.definition, &definition) {
                continue;
            }
            local.added_at = Instant::now();
            log_health(local);
            if self.0.catalog.instance(self.0.swim.id(), &key).is_none() {
                warn_not_in_catalog(&definition);
            }
            if definition.host.is_some() {
                let task = tokio::spawn(self.clone().resolve_host_periodically(definition));
                local.resolver = Some(AbortOnDrop(task.abort_handle()));
            }
            for (checker, check_state) in checkers.into_iter().zip(&mut local.check_states) {
                if check_state.task.is_none() {
                    let task = tokio::spawn(self.clone().run_check_loop(checker));
                    check_state.task = Some(Arc::new(AbortOnDrop(task.abort_handle())));
                }
            }
        }
    }

    fn warn_if_port_is_reused(&self, added: &ServiceDefinition, registry: &Registry) {
        let agent_ip = self.0.swim.address().ip();
        let Some(failing) = registry.find_unhealthy_service_at_same_address(added, agent_ip) else {
            return;
        };
        let [new, old] = [added, &*failing.definition].map(|it| escape_unprintable(&it.id()));
        tracing::warn!(
            "the service {new} uses the port of the failing service {old}, whose check may now \
             pass against the wrong process; remove {old} if its process has exited"
        );
    }
}

/// Validates a client's change, and returns the keys that it removes.
fn validate_request(
    remove: ServiceSelector<'_>,
    added: &Additions<'_>,
    registry: &Registry,
) -> Result<BTreeSet<String>, ChangeError> {
    let mut removed = registry.selected_keys(remove)?;
    removed.extend(registry.keys_replaced_by(added));
    let mut changed = removed.iter().chain(added.keys());
    if let Some(key) = changed.find(|key| registry.configured_keys.contains(*key)) {
        let reason = format!("{key} is in the agent's configuration; change --service instead");
        return Err(ChangeError::Rejected(reason));
    }
    registry.validate_change(&removed, added).map_err(ChangeError::Rejected)?;
    Ok(removed)
}

fn warn_not_in_catalog(definition: &ServiceDefinition) {
    let warning = format!(
        "the service {} is ignored: --service-allow excludes this agent, the agent has more than \
         {} instances of it, or the catalog is full",
        escape_unprintable(&definition.id()),
        ServiceEntry::MAX_INSTANCES
    );
    tracing::warn!("{warning}");
}

#[cfg(test)]
mod tests;
