//! The agent's local services by entry key, with an index for every other way to find one.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::definition::{Check, ServiceDefinition};
use super::health_tracker::HealthState;
use super::local_service::{CheckState, LocalService};

/// The local services. Each lookup lists them in the order of their keys.
#[derive(Default)]
pub struct ServiceTable {
    services: BTreeMap<Arc<str>, LocalService>,
    /// The keys of the services that have each attribute. No set is empty.
    index: HashMap<Attribute, BTreeSet<Arc<str>>>,
}

/// Something by which a service can be found. Names are in lowercase.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Attribute {
    Id(String),
    CheckId(String),
    Name(String),
    NameAndAddress(String),
    /// The service is unhealthy, and its definition has this IP address and port.
    UnhealthyAt(Option<IpAddr>, u16),
}

impl ServiceTable {
    pub fn get(&self, key: &str) -> Option<&LocalService> {
        self.services.get(key)
    }

    /// Returns a service in order to change its tasks. The index would miss a change of
    /// its definition or its health: use [`insert`](Self::insert) and
    /// [`set_check_state`](Self::set_check_state).
    pub fn get_mut(&mut self, key: &str) -> Option<&mut LocalService> {
        self.services.get_mut(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &LocalService)> {
        self.services.iter().map(|(key, service)| (&**key, service))
    }

    /// Adds a service, or replaces the one with the same key.
    pub fn insert(&mut self, service: LocalService) {
        let key: Arc<str> = service.definition.entry_key().into();
        self.remove(&key);
        for attribute in Attribute::all_of(&service) {
            self.add_to_index(attribute, Arc::clone(&key));
        }
        self.services.insert(key, service);
    }

    pub fn remove(&mut self, key: &str) {
        let Some(service) = self.services.remove(key) else { return };
        for attribute in Attribute::all_of(&service) {
            self.remove_from_index(&attribute, key);
        }
    }

    pub fn set_check_state(&mut self, key: &str, check_id: &str, check_state: CheckState) {
        let Some(service) = self.services.get_mut(key) else { return };
        let before = Attribute::of_health(service);
        service.set_check_state(check_id, check_state);
        match (before, Attribute::of_health(service)) {
            (None, Some(unhealthy)) => self.add_to_index(unhealthy, key.into()),
            (Some(unhealthy), None) => self.remove_from_index(&unhealthy, key),
            _ => {}
        }
    }

    pub fn with_id(&self, id: &str) -> impl Iterator<Item = (&str, &LocalService)> + use<'_> {
        self.find(&Attribute::Id(id.to_owned()))
    }

    pub fn with_check(&self, id: &str) -> impl Iterator<Item = (&str, &LocalService)> + use<'_> {
        self.find(&Attribute::CheckId(id.to_owned()))
    }

    /// Returns the instances of a service, whatever the case of its name.
    pub fn with_name(&self, name: &str) -> impl Iterator<Item = (&str, &LocalService)> + use<'_> {
        self.find(&Attribute::Name(name.to_ascii_lowercase()))
    }

    pub fn instance_count(&self, name: &str) -> usize {
        self.index.get(&Attribute::Name(name.to_ascii_lowercase())).map_or(0, BTreeSet::len)
    }

    pub fn find_by_id(&self, id: &str) -> Option<&LocalService> {
        self.with_id(id).next().map(|(_, service)| service)
    }

    /// Finds a check by ID, and returns its service, its definition and its current state.
    pub fn find_check(&self, id: &str) -> Option<(&LocalService, &Check, &CheckState)> {
        let (_, service) = self.with_check(id).next()?;
        let (check, check_state) = service.find_check(id)?;
        Some((service, check, check_state))
    }

    /// Returns the keys of the services whose name, name with address, or ID is among `texts`.
    ///
    /// # Errors
    ///
    /// Returns the first text that matches no service.
    pub fn keys_named<'t>(
        &self,
        texts: impl IntoIterator<Item = &'t str>,
    ) -> Result<BTreeSet<String>, &'t str> {
        // A request can repeat a name that has many instances.
        let mut attributes = HashSet::new();
        for text in texts {
            let lowercase = text.to_ascii_lowercase();
            let meanings = [
                Attribute::Name(lowercase.clone()),
                Attribute::NameAndAddress(lowercase),
                Attribute::Id(text.to_owned()),
            ];
            if !meanings.iter().any(|attribute| self.index.contains_key(attribute)) {
                return Err(text);
            }
            attributes.extend(meanings);
        }
        let found = attributes.iter().flat_map(|attribute| self.find(attribute));
        Ok(found.map(|(key, _)| key.to_owned()).collect())
    }

    /// Finds an unhealthy service at `address` whose name is not `name`.
    pub fn find_other_unhealthy_at(
        &self,
        address: SocketAddr,
        agent_ip: IpAddr,
        name: &str,
    ) -> Option<&LocalService> {
        let first_with = |ip| {
            self.find(&Attribute::UnhealthyAt(ip, address.port()))
                .find(|(_, service)| !service.definition.name.eq_ignore_ascii_case(name))
        };
        let implicit = first_with(None).filter(|_| address.ip() == agent_ip);
        let found = implicit.into_iter().chain(first_with(Some(address.ip())));
        found.min_by_key(|(key, _)| *key).map(|(_, service)| service)
    }

    fn find(&self, attribute: &Attribute) -> impl Iterator<Item = (&str, &LocalService)> + use<'_> {
        let keys = self.index.get(attribute).into_iter().flatten();
        keys.filter_map(|key| Some((&**key, self.services.get(key)?)))
    }

    fn add_to_index(&mut self, attribute: Attribute, key: Arc<str>) {
        self.index.entry(attribute).or_default().insert(key);
    }

    fn remove_from_index(&mut self, attribute: &Attribute, key: &str) {
        let Some(keys) = self.index.get_mut(attribute) else { return };
        keys.remove(key);
        if keys.is_empty() {
            self.index.remove(attribute);
        }
    }
}

impl Attribute {
    fn all_of(service: &LocalService) -> Vec<Self> {
        let definition = &service.definition;
        let mut all = vec![
            Self::Id(definition.id()),
            Self::Name(definition.name.to_ascii_lowercase()),
            Self::NameAndAddress(definition.name_and_address().to_ascii_lowercase()),
        ];
        all.extend(definition.check_ids().map(|id| Self::CheckId(id.to_owned())));
        all.extend(Self::of_health(service));
        all
    }

    fn of_health(service: &LocalService) -> Option<Self> {
        let ServiceDefinition { ip, port, .. } = *service.definition;
        let is_unhealthy = matches!(service.overall_health(), HealthState::Unhealthy(_));
        is_unhealthy.then_some(Self::UnhealthyAt(ip, port))
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use tokio::time::Instant;

    use super::super::health_tracker::Failure;
    use super::*;

    #[test]
    fn a_service_is_named_with_or_without_its_address_or_by_its_id() {
        for (text, name, expected) in [
            ("web:8080", "web", true),
            ("web:8080", "web:8080", true),
            ("web:8080", "web:80", false),
            ("web:8080", "we", false),
            ("db:10.0.0.7:5432", "db", true),
            ("db:10.0.0.7:5432", "db:5432", false),
            ("db:10.0.0.7:5432", "db:10.0.0.7:5432", true),
            ("db:10.0.0.7:5432", "db:432", false),
            ("Web:80 id=w-1", "w-1", true),
            ("Web:80 id=w-1", "web:80", true),
            ("Web:80 id=w-1", "w-2", false),
        ] {
            let mut table = ServiceTable::default();
            let definition: ServiceDefinition = format!("{text} no-check").parse().unwrap();
            table.insert(LocalService::new(Arc::new(definition), Vec::new(), Instant::now()));
            assert_eq!(table.keys_named([name]).is_ok(), expected, "{text} {name}");
        }
    }

    fn random_state(rng: &mut Rng) -> CheckState {
        let unhealthy = HealthState::Unhealthy(Failure::new("down"));
        let state = rng.choice([HealthState::Healthy, HealthState::Probation, unhealthy]).unwrap();
        CheckState { state, report: None, task: None }
    }

    /// Draws from few values, so that names, IDs and addresses often coincide.
    fn random_service(rng: &mut Rng) -> LocalService {
        let id = rng.choice([None, None, Some("web"), Some("web:1"), Some("x")]).unwrap();
        let check = |id: &str| Check { id: id.into(), ..Check::default() };
        let definition = ServiceDefinition {
            name: rng.choice(["web", "Web", "db"]).unwrap().into(),
            id: id.map(str::to_owned),
            ip: rng.choice([None, Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into())]).unwrap(),
            port: rng.u16(1..3),
            checks: ["a", "b", "x"].into_iter().filter(|_| rng.bool()).map(check).collect(),
            ..ServiceDefinition::default()
        };
        let states = definition.checks.iter().map(|_| random_state(rng)).collect();
        LocalService::new(Arc::new(definition), states, Instant::now())
    }

    fn keys<'t>(found: impl Iterator<Item = (&'t str, &'t LocalService)>) -> Vec<&'t str> {
        found.map(|(key, _)| key).collect()
    }

    #[test]
    fn every_lookup_equals_a_scan_after_random_changes() {
        let mut rng = Rng::with_seed(1);
        let (mut table, agent_ip) = (ServiceTable::default(), IpAddr::from([10, 0, 0, 1]));
        for _ in 0..2_000 {
            let service = random_service(&mut rng);
            let drawn = Arc::clone(&service.definition);
            match rng.u8(..3) {
                0 => table.insert(service),
                1 => table.remove(&drawn.entry_key()),
                _ => table.set_check_state(&drawn.entry_key(), "a", random_state(&mut rng)),
            }
            let scan = |matches: &dyn Fn(&ServiceDefinition) -> bool| {
                keys(table.iter().filter(|(_, it)| matches(&it.definition)))
            };
            for text in [&drawn.name, &drawn.id(), &drawn.name_and_address(), "a", "X"] {
                assert_eq!(keys(table.with_id(text)), scan(&|it| it.id() == text));
                let with_check = scan(&|it| it.check_ids().any(|id| id == text));
                assert_eq!(keys(table.with_check(text)), with_check);
                let with_name = scan(&|it| it.name.eq_ignore_ascii_case(text));
                assert_eq!(keys(table.with_name(text)), with_name);
                assert_eq!(table.instance_count(text), with_name.len());
                let named = scan(&|it| {
                    it.name.eq_ignore_ascii_case(text)
                        || it.name_and_address().eq_ignore_ascii_case(text)
                        || it.id.as_deref() == Some(text)
                });
                let found = table.keys_named([text, text]);
                assert_eq!(found.is_err(), named.is_empty());
                assert!(found.unwrap_or_default().iter().eq(named));
            }
            let address = drawn.address(agent_ip);
            let unhealthy = table.iter().map(|(_, it)| it).find(|it| {
                it.definition.address(agent_ip) == address
                    && !it.definition.name.eq_ignore_ascii_case(&drawn.name)
                    && matches!(it.overall_health(), HealthState::Unhealthy(_))
            });
            let found = table.find_other_unhealthy_at(address, agent_ip, &drawn.name);
            assert_eq!(found.map(|it| &it.definition), unhealthy.map(|it| &it.definition));
        }
        let remaining: Vec<_> = table.services.keys().cloned().collect();
        remaining.iter().for_each(|key| table.remove(key));
        assert!(table.index.is_empty());
    }
}
