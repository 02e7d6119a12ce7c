//! What the names stand for: services and members, as this agent knows them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use swim_services::{Catalog, Endpoint, Instance};
use swim_tokio::{NodeId, Tags};

use super::answer::{Found, Missing, Place, ip_of};
use crate::agent::Feed;
use crate::agent::shown::ip_address_of;

/// Maximum number of names whose answers are kept. Then all are dropped.
const ANSWERS_MAX: usize = 1_024;
/// An address keeps its name for this time after its member or service is gone.
const ADDRESS_TIME: Duration = Duration::from_secs(60);
/// Maximum number of addresses. If answers have added more, all are collected again.
const ADDRESSES_MAX: usize = 1 << 16;
/// After a collection of all addresses, the next one waits at most so long.
const COLLECTION_DELAY_MAX: Duration = Duration::from_secs(10);
/// Lists are read again only after so many times as long as that has taken. So a member that
/// changes thousands of entries without end, and questions for addresses that do not exist, take a
/// small part of the time. Usual lists take microseconds.
const READ_FACTOR: u32 = 10;
/// A read also takes long if the process pauses meanwhile.
const READ_DELAY_MAX: Duration = Duration::from_millis(200);

/// The names below `service`, `node` and `addr`, without the domain.
pub struct Names {
    catalog: Catalog,
    feed: Feed,
    /// By the name of the service and the tag.
    answers: BTreeMap<(String, Option<String>), Answer>,
    /// Until then, those answers are given without a look at the lists.
    next_read_at: Instant,
    addresses: Addresses,
}

/// What a name of a service stands for, as long as the library returns the same list.
struct Answer {
    instances: Weak<[Instance]>,
    found: Arc<Found>,
    /// When it was last seen to be right.
    checked_at: Instant,
}

/// The addresses of all members and services.
struct Addresses {
    known: BTreeSet<IpAddr>,
    next_collection_at: Instant,
}

impl Names {
    pub fn new(catalog: Catalog, feed: Feed) -> Self {
        let addresses = Addresses { known: BTreeSet::new(), next_collection_at: Instant::now() };
        Self { catalog, feed, answers: BTreeMap::new(), next_read_at: Instant::now(), addresses }
    }

    /// The names are those of Consul, so that programs keep their settings.
    pub fn find(&mut self, name: &str) -> Result<Arc<Found>, Missing> {
        let (name, kind) = name.rsplit_once('.').unwrap_or(("", name));
        if kind == "addr"
            && let Some(found) = self.find_address(name)
        {
            return Ok(Arc::new(found));
        }
        let found = match kind {
            // Clients would take a part of a list for all of it, and remove the rest.
            "addr" | "service" | "node" if !self.feed.is_catalog_ready() => {
                return Err(Missing::NotYet);
            }
            "service" => self.find_service(name),
            // The name of a member may have dots.
            "node" => self.find_member(name).map(Arc::new),
            _ => None,
        };
        found.ok_or(Missing::Unknown)
    }

    fn find_service(&mut self, name: &str) -> Option<Arc<Found>> {
        let Some((first, second)) = name.rsplit_once('.') else {
            // Below `_tcp.service` there are names, so it exists.
            return if name.starts_with('_') {
                Some(Arc::default())
            } else {
                self.named(name, None)
            };
        };
        let Some(tag) = second.strip_prefix('_') else {
            // A tag can have dots, such as `v1.2`, and so can the name of a registered service.
            return self.named(second, Some(first)).or_else(|| self.named(name, None));
        };
        // As in RFC 2782: `_web._tcp`. In the place of the protocol, Consul also takes a tag.
        let tag = Some(tag).filter(|tag| !matches!(*tag, "tcp" | "udp"));
        self.named(first.strip_prefix('_')?, tag)
    }

    /// The instances of a service that have the tag.
    fn named(&mut self, name: &str, tag: Option<&str>) -> Option<Arc<Found>> {
        let question = (name.to_owned(), tag.map(str::to_owned));
        let start = Instant::now();
        let former = self.answers.get_mut(&question);
        if let Some(former) = &former
            && start < self.next_read_at
            && start < former.checked_at + READ_DELAY_MAX
        {
            return Some(Arc::clone(&former.found));
        }
        let instances = self.catalog.service(name).with_failing().list();
        self.next_read_at = next_read_after(start, READ_DELAY_MAX);
        if let Some(former) = former
            && std::ptr::addr_eq(former.instances.as_ptr(), Arc::as_ptr(&instances))
        {
            former.checked_at = Instant::now();
            return Some(Arc::clone(&former.found));
        }
        self.answers.remove(&question);
        let tagged: Vec<_> = instances.iter().filter(|it| has_tag(it, tag)).collect();
        tagged.first()?;
        let tags: BTreeSet<_> = tagged.iter().flat_map(|instance| &instance.tags).collect();
        let texts = tags.into_iter().map(|tag| format!("tag={tag}")).collect();
        let places = Endpoint::of(tagged).into_iter().map(|endpoint| Place {
            address: endpoint.address,
            distance: endpoint.distance,
            member: endpoint.member.number(),
        });
        let found = Arc::new(Found { places: places.collect(), texts });
        // Clients ask for the targets of SRV records at once, also for those of new instances.
        if self.addresses.known.len() > ADDRESSES_MAX {
            self.addresses.known.clear();
        }
        self.addresses.known.extend(found.places.iter().map(|it| it.address.ip().to_canonical()));
        if self.answers.len() >= ANSWERS_MAX {
            self.answers.clear();
        }
        self.answers.insert(
            question,
            Answer {
                instances: Arc::downgrade(&instances),
                found: Arc::clone(&found),
                checked_at: Instant::now(),
            },
        );
        Some(found)
    }

    fn find_member(&self, name: &str) -> Option<Found> {
        let member = self.catalog.swim().member(NodeId::from_name(name))?;
        // A member with this id may announce another name, or none.
        if !member.status.is_live() || !member.name()?.eq_ignore_ascii_case(name) {
            return None;
        }
        let tags = member.tags().into_iter().flat_map(Tags::iter);
        let texts = tags.map(|(key, value)| format!("{key}={value}")).collect();
        let found = ip_address_of(self.catalog.swim(), &member).map(Found::at).unwrap_or_default();
        Some(Found { texts, ..found })
    }

    /// Only addresses of members and services have names. Otherwise a web page at any address could
    /// have a name below the internal domain, and browsers would take it for an internal one.
    fn find_address(&mut self, label: &str) -> Option<Found> {
        let ip = ip_of(label)?.to_canonical();
        let Addresses { known, next_collection_at } = &self.addresses;
        let kept_for = if known.contains(&ip) { ADDRESS_TIME } else { Duration::ZERO };
        if *next_collection_at + kept_for <= Instant::now() {
            self.collect_addresses();
        }
        self.addresses.known.contains(&ip).then(|| Found::at(ip))
    }

    fn collect_addresses(&mut self) {
        let start = Instant::now();
        let members = self.catalog.swim().members();
        let instances = self.catalog.services().with_failing().list();
        let of_members =
            members.iter().filter_map(|member| ip_address_of(self.catalog.swim(), member));
        let ips = of_members.chain(instances.iter().map(|instance| instance.address.ip()));
        self.addresses.known = ips.map(|ip| ip.to_canonical()).collect();
        self.addresses.next_collection_at = next_read_after(start, COLLECTION_DELAY_MAX);
    }
}

fn next_read_after(start: Instant, delay_max: Duration) -> Instant {
    let now = Instant::now();
    now + delay_max.min((now - start) * READ_FACTOR)
}

fn has_tag(instance: &Instance, tag: Option<&str>) -> bool {
    tag.is_none_or(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
}
