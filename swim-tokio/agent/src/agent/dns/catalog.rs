//! What the names stand for: services and members, as this agent knows them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use swim_tokio::{Instance, NodeId, ServiceWatch, Swim, Tags};

use super::answer::{Found, Missing, ip_of};
use crate::agent::Feed;
use crate::agent::shown::ip_address_of;

/// The names below `service` and `node`, without the domain.
pub struct Catalog {
    swim: Swim,
    feed: Feed,
    services: ServiceWatch,
}

impl Catalog {
    pub fn new(swim: &Swim, feed: Feed) -> Self {
        Self { swim: swim.clone(), feed, services: swim.services() }
    }

    /// The names are those of Consul, so that programs keep their settings.
    pub fn find(&mut self, name: &str) -> Result<Found, Missing> {
        let (name, kind) = name.rsplit_once('.').unwrap_or(("", name));
        if kind == "addr"
            && let Some(found) = self.find_address(name)
        {
            return Ok(found);
        }
        let found = match kind {
            // Clients would take a part of a list for all of it, and remove the rest.
            "addr" | "service" | "node" if !self.feed.is_catalog_ready() => {
                return Err(Missing::NotYet);
            }
            "service" => self.find_service(name),
            // The name of a member may have dots.
            "node" => self.find_member(name),
            _ => None,
        };
        found.ok_or(Missing::Unknown)
    }

    fn find_service(&mut self, name: &str) -> Option<Found> {
        let Some((first, second)) = name.split_once('.') else {
            // Below `_tcp.service` there are names, so it exists.
            return if name.starts_with('_') {
                Some(Found::default())
            } else {
                self.named(name, None)
            };
        };
        let Some(tag) = second.strip_prefix('_') else { return self.named(second, Some(first)) };
        // As in RFC 2782: `_web._tcp`. In the place of the protocol, Consul also takes a tag.
        let tag = Some(tag).filter(|tag| !matches!(*tag, "tcp" | "udp"));
        self.named(first.strip_prefix('_')?, tag)
    }

    /// The instances of a service that have the tag.
    fn named(&mut self, name: &str, tag: Option<&str>) -> Option<Found> {
        let mut instances = self.services.named(name);
        let has_tag = |of: &Instance, tag| of.tags.iter().any(|it| it.eq_ignore_ascii_case(tag));
        instances.retain(|instance| tag.is_none_or(|tag| has_tag(instance, tag)));
        instances.first()?;
        let tags: BTreeSet<_> = instances.iter().flat_map(|instance| &instance.tags).collect();
        let texts = tags.into_iter().map(|tag| format!("tag={tag}")).collect();
        let endpoints = self.services.endpoints(instances);
        let places = endpoints.iter().map(|endpoint| (endpoint.address, endpoint.distance));
        Some(Found { places: places.collect(), texts })
    }

    fn find_member(&self, name: &str) -> Option<Found> {
        let member = self.swim.member(NodeId::from_name(name))?;
        // A member with this id may announce another name, or none.
        if !member.status.is_live() || !member.name()?.eq_ignore_ascii_case(name) {
            return None;
        }
        let places = ip_address_of(&self.swim, &member).map(|ip| (SocketAddr::new(ip, 0), 0));
        let tags = member.tags().into_iter().flat_map(Tags::iter);
        let texts = tags.map(|(key, value)| format!("{key}={value}")).collect();
        Some(Found { places: places.into_iter().collect(), texts })
    }
    /// Only addresses of members and services have names. Otherwise a web page at any address could
    /// have a name below the internal domain, and browsers would take it for an internal one.
    fn find_address(&mut self, label: &str) -> Option<Found> {
        let ip = ip_of(label)?.to_canonical();
        let is_it = |other: IpAddr| other.to_canonical() == ip;
        let members = self.swim.members();
        let is_known = members.iter().any(|it| ip_address_of(&self.swim, it).is_some_and(is_it))
            || self.services.instances().iter().any(|it| is_it(it.address.ip()));
        let place = (SocketAddr::new(ip, 0), 0);
        is_known.then(|| Found { places: vec![place], texts: Vec::new() })
    }
}
