//! Builds the DNS response to a query from the result of a name lookup. This file does not depend
//! on a running agent, so that the fuzz target can call it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use simple_dns::rdata::{A, AAAA, RData, SOA, SRV, TXT};
use simple_dns::{
    CLASS, CharacterString, Name, Packet, PacketFlag, QTYPE, Question, ResourceRecord, TYPE,
};
use swim_cluster::services::{RankedEndpoint, Ranking};
use swim_tokio::NodeId;

use super::query::{Query, ResponseCode};

/// Records have a TTL of zero because they can change at any moment. Repeating a query costs a
/// local client only microseconds.
const TTL: u32 = 0;

/// The length of a resource record without its RDATA, when its name is a compression pointer to the
/// question.
const RECORD_HEADER_LEN: usize = 12;
/// The length of an SRV record without the text of its target. It includes the priority, weight and
/// port, and the length bytes at both ends of the target name. Targets are not compressed (RFC
/// 2782).
const SRV_OVERHEAD: usize = RECORD_HEADER_LEN + 8;

/// Step sizes that rotate the order of addresses evenly from one DNS response to the next. They are
/// the fractional parts of the golden ratio and of the square root of two, scaled to 2^64.
/// Multiples of these steps stay evenly distributed even if a client sees only every second or
/// third value. That case is common, because most clients alternate between A and AAAA queries.
const MEMBER_ROTATION_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
const INSTANCE_ROTATION_STEP: u64 = 0x6a09_e667_f3bc_c909;

/// The maximum length of one string in a TXT record, in bytes.
const MAX_TXT_STRING_LEN: usize = 255;

/// The addresses and TXT strings that a name resolves to.
#[derive(Clone, Debug, Default)]
pub struct NameRecords {
    /// The name's addresses, in a stable order. An address can appear more than once. Port 0 means
    /// that there is no port.
    addresses: Vec<RankedEndpoint>,
    /// The texts in the name's TXT records.
    pub texts: Vec<String>,
    /// Whether the name may have records that the agent has not received. An empty answer would
    /// then deny them, so the client gets an error instead.
    pub is_partial: bool,
    /// The addresses for A, AAAA and ANY queries.
    by_type: [OnceLock<AddressSet>; 3],
}

/// The addresses that answer one type of query, prepared so that a response costs only the records
/// that it contains.
#[derive(Clone, Debug)]
struct AddressSet {
    endpoints: Vec<RankedEndpoint>,
    /// The position in `endpoints` at which each distinct IP address first appears.
    first_positions: Vec<usize>,
    ranking: Ranking,
}

impl NameRecords {
    pub fn new(addresses: Vec<RankedEndpoint>, texts: Vec<String>) -> Self {
        Self { addresses, texts, ..Self::default() }
    }

    /// Creates the records for a DNS name that resolves to one IP address without a port.
    pub fn from_ip(ip: IpAddr) -> Self {
        Self::new(vec![RankedEndpoint::new(SocketAddr::new(ip, 0), NodeId::new(0), 0)], Vec::new())
    }

    fn addresses_for(&self, kind: QTYPE) -> Option<&AddressSet> {
        let (cache, matches): (_, fn(&IpAddr) -> bool) = match kind {
            QTYPE::TYPE(TYPE::A) => (&self.by_type[0], IpAddr::is_ipv4),
            QTYPE::TYPE(TYPE::AAAA) => (&self.by_type[1], IpAddr::is_ipv6),
            QTYPE::ANY => (&self.by_type[2], |_| true),
            _ => return None,
        };
        let matching = self.addresses.iter().filter(|it| matches(&canonical_ip(it.address)));
        Some(cache.get_or_init(|| AddressSet::new(matching.copied().collect())))
    }
}

impl AddressSet {
    fn new(endpoints: Vec<RankedEndpoint>) -> Self {
        let mut ips = BTreeSet::new();
        let is_first = |&position: &usize| ips.insert(canonical_ip(endpoints[position].address));
        let first_positions = (0..endpoints.len()).filter(is_first).collect();
        Self { ranking: Ranking::new(endpoints.iter().copied()), endpoints, first_positions }
    }
}

/// Validates a domain and converts it to the form that [`Zone`] expects: lowercase, without a
/// trailing dot.
///
/// # Errors
///
/// Returns an error if a label is empty, is too long, or contains characters other than letters,
/// digits, `-` and `_`.
pub fn normalize_domain(domain: &str) -> Result<String, String> {
    let domain = domain.strip_suffix('.').unwrap_or(domain).to_ascii_lowercase();
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_valid);
    match Name::new(&domain) {
        Ok(_) if domain.split('.').all(is_label) => Ok(domain),
        _ => Err(format!(
            "{domain:?} is not a valid domain; use letters, digits, - and _, as in swim.internal"
        )),
    }
}

/// An authoritative DNS zone that responds to queries for names under one or more domains.
pub struct Zone<F> {
    /// The domains that this zone serves, without trailing dots.
    domains: Vec<String>,
    /// Maximum number of addresses in an A or AAAA response.
    max_addresses: usize,
    /// The round-robin counter, which selects the first address of each response.
    rotation: u64,
    /// Looks up a name, given without its domain.
    lookup: F,
}

/// The reason why a name lookup failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupError {
    /// The name does not exist (NXDOMAIN).
    NoSuchName,
    /// The name may exist, but this agent has not finished its initial sync (SERVFAIL).
    NotReady,
}

impl<F: FnMut(&str) -> Result<Arc<NameRecords>, LookupError>> Zone<F> {
    /// Creates a zone. Each of the `domains` must come from [`normalize_domain`].
    pub fn new(domains: Vec<String>, max_addresses: usize, lookup: F) -> Self {
        // Start the rotation at a random point, so that agents that start together do not all
        // return the same address first.
        Self { domains, max_addresses, rotation: RandomState::new().hash_one(0), lookup }
    }

    /// Returns the encoded response to `query`, of at most the size that the client accepts.
    pub fn respond(&mut self, query: &Query<'_>, is_datagram: bool) -> Vec<u8> {
        self.try_respond(query, is_datagram).unwrap_or_else(|code| query.empty_response(code))
    }

    fn try_respond(
        &mut self,
        query: &Query<'_>,
        is_datagram: bool,
    ) -> Result<Vec<u8>, ResponseCode> {
        let question = query.question()?;
        let max_len = query.response_capacity(is_datagram);
        let mut reply = Packet::new_reply(0);
        reply.questions.push(question.clone());
        let code = self.add_records(&question, max_len, &mut reply)?;
        let message = encode_with_limit(reply, max_len).ok_or(ResponseCode::ServerFailure)?;
        Ok(query.finish_response(message, code))
    }

    fn add_records(
        &mut self,
        question: &Question<'_>,
        max_len: usize,
        reply: &mut Packet<'_>,
    ) -> Result<ResponseCode, ResponseCode> {
        let name = &question.qname;
        let text = name_to_text(name);
        let (prefix, domain) = self.split_domain(&text).ok_or(ResponseCode::Refused)?;
        let is_zone = prefix.is_empty() || SUBZONES.contains(&prefix);
        let found = if is_zone { Ok(Arc::default()) } else { (self.lookup)(prefix) };
        let (found, code) = match found {
            // A name that has no records of the requested type can still have other types, so it
            // gets NOERROR. After NXDOMAIN, some clients do not query any other type.
            Ok(found) => (found, ResponseCode::NoError),
            Err(LookupError::NotReady) => return Err(ResponseCode::ServerFailure),
            Err(LookupError::NoSuchName) if self.has_domain_below(&text) => {
                (Arc::default(), ResponseCode::NoError)
            }
            Err(LookupError::NoSuchName) => (Arc::default(), ResponseCode::NameError),
        };
        match question.qtype {
            QTYPE::TYPE(TYPE::SRV) => add_srv_records(name, domain, &found, max_len, reply),
            QTYPE::TYPE(TYPE::TXT) => reply.answers.extend(txt_records(name, &found.texts)),
            QTYPE::TYPE(TYPE::SOA) | QTYPE::ANY if is_zone => reply.answers.push(soa_record(&text)),
            kind => self.add_address_records(name, kind, &found, max_len, reply),
        }
        if reply.answers.is_empty() {
            // Most clients ask for both address families, and fail if either query does.
            let has_other_family = matches!(question.qtype, QTYPE::TYPE(TYPE::A | TYPE::AAAA))
                && !found.addresses.is_empty();
            if found.is_partial && !has_other_family {
                return Err(ResponseCode::ServerFailure);
            }
            reply.name_servers.push(soa_record(enclosing_zone(&text, prefix)));
        }
        Ok(code)
    }

    /// Returns `true` if one of the domains is below `name`, which therefore exists (RFC 8020).
    fn has_domain_below(&self, name: &str) -> bool {
        let mut prefixes = self.domains.iter().filter_map(|domain| domain.strip_suffix(name));
        prefixes.any(|prefix| prefix.ends_with('.'))
    }

    /// Splits a name into its prefix and its domain. Returns `None` if the name is outside all
    /// domains of this zone.
    fn split_domain<'n>(&self, name: &'n str) -> Option<(&'n str, &'n str)> {
        // Use the longest match, because one domain can be a subdomain of another.
        let mut longest: Option<(&str, &str)> = None;
        for domain in &self.domains {
            let Some(before) = name.strip_suffix(domain.as_str()) else { continue };
            let is_whole = before.is_empty() || before.ends_with('.');
            if is_whole && longest.is_none_or(|(_, other)| domain.len() > other.len()) {
                longest = Some((before.trim_end_matches('.'), &name[before.len()..]));
            }
        }
        longest
    }

    /// Adds A or AAAA records, nearest first. Clients prefer the first address, so equally near
    /// members are rotated round-robin, as are the addresses of each member. Every member gets an
    /// equal share, regardless of how many addresses it has.
    fn add_address_records(
        &mut self,
        name: &Name<'_>,
        kind: QTYPE,
        found: &NameRecords,
        max_len: usize,
        reply: &mut Packet<'_>,
    ) {
        self.rotation = self.rotation.wrapping_add(1);
        let Some(addresses) = found.addresses_for(kind) else { return };
        let mut count = addresses.first_positions.len().min(self.max_addresses);
        let mut ranking = Cow::Borrowed(&addresses.ranking);
        // Truncate before rotating, so that a truncated response always contains the same
        // addresses.
        let capacity = max_address_records(reply, kind, max_len);
        if capacity < count {
            let fitting = &addresses.endpoints[..addresses.first_positions[capacity]];
            ranking = Cow::Owned(Ranking::new(fitting.iter().copied()));
            count = capacity;
            reply.set_flags(PacketFlag::TRUNCATION);
        }

        let turn = |step| self.rotation.wrapping_mul(step);
        let rotated = ranking.rotated(turn(MEMBER_ROTATION_STEP), turn(INSTANCE_ROTATION_STEP));
        let mut seen = BTreeSet::new();
        let ips = rotated.map(canonical_ip).filter(|ip| seen.insert(*ip));
        reply.answers.extend(ips.take(count).map(|ip| resource_record(name, address_rdata(ip))));
    }
}

fn canonical_ip(address: SocketAddr) -> IpAddr {
    address.ip().to_canonical()
}

/// Returns how many A or AAAA records fit in a DNS response whose answer section is still empty.
fn max_address_records(reply: &Packet<'_>, kind: QTYPE, max_len: usize) -> usize {
    let record_len = match kind {
        QTYPE::TYPE(TYPE::A) => RECORD_HEADER_LEN + 4,
        _ => RECORD_HEADER_LEN + 16,
    };
    remaining_space(reply, max_len) / record_len
}

/// Returns the number of bytes left in a response for additional records.
fn remaining_space(reply: &Packet<'_>, max_len: usize) -> usize {
    reply.build_bytes_vec_compressed().map_or(0, |message| max_len.saturating_sub(message.len()))
}

/// The subzones under each domain. A DNS resolver can be set up to forward just one subzone to the
/// agent.
const SUBZONES: [&str; 3] = ["service", "node", "addr"];

/// Returns the most specific zone that contains `name`, which consists of `prefix` and a domain.
/// Resolvers reject a response whose SOA record belongs to a zone above the zone that they forward.
fn enclosing_zone<'n>(name: &'n str, prefix: &str) -> &'n str {
    let kind = prefix.rsplit('.').next().unwrap_or_default();
    let start = prefix.len() - if SUBZONES.contains(&kind) { kind.len() } else { 0 };
    name[start..].trim_start_matches('.')
}

/// Adds an SRV record for each address that has a port. The records are not rotated, because
/// clients select a record by priority. A fixed order also keeps truncated responses consistent for
/// clients that treat them as complete.
///
/// The SRV target is a name derived from the IP address, because a member's name may be invalid in
/// DNS and a service can have a different address than its member.
fn add_srv_records(
    name: &Name<'_>,
    domain: &str,
    found: &NameRecords,
    max_len: usize,
    reply: &mut Packet<'_>,
) {
    let mut remaining = remaining_space(reply, max_len);
    let mut candidates = BTreeSet::new();
    let mut targets = Vec::new();
    for RankedEndpoint { address: candidate, distance, .. } in &found.addresses {
        if candidate.port() == 0 || !candidates.insert(candidate) {
            continue;
        }
        let target = format!("{}.addr.{domain}", ip_to_label(candidate.ip()));
        // Stop at the first record that does not fit, because building hundreds of unused records
        // would dominate the response time.
        let Some(rest) = remaining.checked_sub(SRV_OVERHEAD + target.len()) else {
            reply.set_flags(PacketFlag::TRUNCATION);
            return;
        };
        remaining = rest;
        // The target name is invalid only if the domain is very long.
        let Ok(target) = Name::new(&target).map(Name::into_owned) else { continue };
        targets.push((candidate.ip(), target.clone()));
        let data = SRV { priority: *distance, weight: 1, port: candidate.port(), target };
        reply.answers.push(resource_record(name, RData::SRV(data)));
    }
    let mut ips = BTreeSet::new();
    targets.retain(|(ip, _)| ips.insert(*ip));
    reply
        .additional_records
        .extend(targets.iter().map(|(ip, name)| resource_record(name, address_rdata(*ip))));
}

/// Creates the zone's SOA record. Its zero TTL tells resolvers not to cache negative responses.
fn soa_record(zone: &str) -> ResourceRecord<'static> {
    let zone = Name::new_unchecked(zone).into_owned();
    let (mname, rname) = (zone.clone(), zone.clone());
    let (refresh, retry, expire) = (3_600, 600, 86_400);
    let soa = SOA { mname, rname, serial: 1, refresh, retry, expire, minimum: TTL };
    resource_record(&zone, RData::SOA(soa))
}

fn resource_record<'a>(name: &Name<'_>, data: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name.clone().into_owned(), CLASS::IN, TTL, data)
}

fn address_rdata(ip: IpAddr) -> RData<'static> {
    match ip.to_canonical() {
        IpAddr::V4(ip) => RData::A(A { address: ip.into() }),
        IpAddr::V6(ip) => RData::AAAA(AAAA { address: ip.into() }),
    }
}

/// Creates one TXT record with a string for each short text. A text that fills a string continues
/// in further strings, as in SPF (RFC 7208, section 3.3). It gets a record of its own, so that
/// clients can tell its continuation from another text.
fn txt_records(name: &Name<'_>, texts: &[String]) -> Vec<ResourceRecord<'static>> {
    let (short, long): (Vec<_>, Vec<_>) =
        texts.iter().map(String::as_bytes).partition(|text| text.len() < MAX_TXT_STRING_LEN);
    let mut records = Vec::from_iter((!short.is_empty()).then_some(short));
    records.extend(long.iter().map(|text| text.chunks(MAX_TXT_STRING_LEN).collect()));
    let to_record = |strings: Vec<&[u8]>| {
        let mut data = TXT::new();
        // Only a longer string would be an error.
        strings.into_iter().flat_map(CharacterString::new).for_each(|it| data.add_char_string(it));
        resource_record(name, RData::TXT(data.into_owned()))
    };
    records.into_iter().map(to_record).collect()
}

/// Returns a name in lowercase, with dots between its labels.
fn name_to_text(name: &Name<'_>) -> String {
    // A dot inside a label separates nothing, so it must not match the dot of any name.
    let labels = name.as_bytes().map(|it| String::from_utf8_lossy(it).replace('.', "\u{fffd}"));
    Vec::from_iter(labels).join(".").to_ascii_lowercase()
}

/// Encodes an IP address as a DNS label, such as `10-0-0-7` or `fd00-0-0-0-0-0-0-1`.
fn ip_to_label(ip: IpAddr) -> String {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.to_string().replace('.', "-"),
        IpAddr::V6(ip) => ip.segments().map(|part| format!("{part:x}")).join("-"),
    }
}

/// Decodes the IP address in a label such as `10-0-0-7`.
pub fn label_to_ip(label: &str) -> Option<IpAddr> {
    label.replace('-', ".").parse().or_else(|_| label.replace('-', ":").parse()).ok()
}

/// Encodes a response, dropping records until it fits in `max_len` bytes. The most distant
/// addresses are dropped first, and the TC flag tells the client to retry over TCP.
fn encode_with_limit(mut reply: Packet<'_>, max_len: usize) -> Option<Vec<u8>> {
    loop {
        let message = reply.build_bytes_vec_compressed().ok()?;
        if message.len() <= max_len {
            return Some(message);
        }
        // Drop the additional section first, because clients can look up SRV targets separately.
        if !reply.additional_records.is_empty() {
            reply.additional_records.clear();
            continue;
        }
        reply.set_flags(PacketFlag::TRUNCATION);
        match reply.answers.len() {
            0 if reply.name_servers.is_empty() => return None,
            0 => reply.name_servers.clear(),
            len => reply.answers.truncate((len - 1).min(len * max_len / message.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::rdata::OPT;
    use simple_dns::{QCLASS, RCODE};

    use super::super::fuzzed::examples;
    use super::*;

    fn query(name: &str, kind: TYPE) -> Vec<u8> {
        let mut request = Packet::new_query(7);
        let name = Name::new_unchecked(name);
        request.questions.push(Question::new(name, kind.into(), QCLASS::CLASS(CLASS::IN), false));
        request.build_bytes_vec().unwrap()
    }

    type Examples = fn(&str) -> Result<Arc<NameRecords>, LookupError>;

    fn zone(max_addresses: usize) -> Zone<Examples> {
        let domains =
            ["Swim.Internal.", "dc1.swim.internal"].map(|it| normalize_domain(it).unwrap());
        Zone::new(domains.into(), max_addresses, examples)
    }

    fn respond(
        zone: &mut Zone<impl FnMut(&str) -> Result<Arc<NameRecords>, LookupError>>,
        request: &[u8],
        is_datagram: bool,
    ) -> Vec<u8> {
        zone.respond(&Query::parse(request).unwrap(), is_datagram)
    }

    fn ask(name: &str, kind: TYPE, is_datagram: bool) -> Vec<u8> {
        respond(&mut zone(usize::MAX), &query(name, kind), is_datagram)
    }

    #[test]
    fn only_names_that_do_not_exist_get_nxdomain() {
        for (name, kind, code, answers) in [
            ("DB.service.swim.internal", TYPE::A, RCODE::NoError, 2),
            ("db.service.swim.internal", TYPE::AAAA, RCODE::NoError, 0),
            ("db.service.swim.internal", TYPE::TXT, RCODE::NoError, 1),
            ("db.service.swim.internal", TYPE::SRV, RCODE::NoError, 0),
            ("gone.service.swim.internal", TYPE::A, RCODE::NoError, 0),
            ("swim.internal", TYPE::SOA, RCODE::NoError, 1),
            ("x.service.swim.internal", TYPE::A, RCODE::NameError, 0),
            ("later.service.swim.internal", TYPE::A, RCODE::ServerFailure, 0),
            ("example.org", TYPE::A, RCODE::Refused, 0),
            ("notswim.internal", TYPE::A, RCODE::Refused, 0),
        ] {
            let response = ask(name, kind, true);
            let response = Packet::parse(&response).unwrap();
            assert_eq!(
                (response.rcode(), response.answers.len()),
                (code, answers),
                "{name} {kind:?}"
            );
            assert_eq!(
                response.name_servers.len(),
                usize::from(answers == 0 && matches!(code, RCODE::NoError | RCODE::NameError))
            );
        }
    }

    #[test]
    fn a_tag_that_exceeds_one_string_gets_a_record_of_its_own() {
        let [full, long] = [255, 511].map(|len| format!("k={}", "x".repeat(len - 2)));
        let texts = vec!["a=b".to_owned(), long.clone(), full.clone(), "c=d".to_owned()];
        let records = Arc::new(NameRecords { texts, ..NameRecords::default() });
        let mut zone = Zone::new(vec!["swim".to_owned()], 1, |_: &str| Ok(Arc::clone(&records)));
        let request = query("a.node.swim", TYPE::TXT);
        let response = respond(&mut zone, &request, false);
        let expected = [&["a=b", "c=d"][..], &[&long[..255], &long[255..510], "x"], &[&full]];
        let expected = expected.map(|strings| {
            let data = strings.iter().fold(TXT::new(), |data, it| data.with_string(it).unwrap());
            RData::TXT(data)
        });
        let answers = Packet::parse(&response).unwrap().answers;
        assert_eq!(answers.into_iter().map(|it| it.rdata).collect::<Vec<_>>(), expected);

        let datagram = respond(&mut zone, &request, true);
        assert!(Packet::parse(&datagram).unwrap().has_flags(PacketFlag::TRUNCATION));
    }

    /// BIND and other resolvers reject an SOA record from above the zone that they forward.
    #[test]
    fn the_soa_record_is_from_the_most_specific_zone_that_can_be_forwarded() {
        for (name, kind, zone) in [
            ("db.service.swim.internal", TYPE::AAAA, "service.swim.internal"),
            ("x.service.swim.internal", TYPE::A, "service.swim.internal"),
            ("service.swim.internal", TYPE::A, "service.swim.internal"),
            ("x.y.node.swim.internal", TYPE::A, "node.swim.internal"),
            ("x.addr.swim.internal", TYPE::A, "addr.swim.internal"),
            ("x.swim.internal", TYPE::A, "swim.internal"),
            ("swim.internal", TYPE::A, "swim.internal"),
            ("x.service.dc1.swim.internal", TYPE::A, "service.dc1.swim.internal"),
        ] {
            let response = ask(name, kind, true);
            let response = Packet::parse(&response).unwrap();
            assert_eq!(response.name_servers[0].name.to_string(), zone, "{name}");
            let response = ask(zone, TYPE::SOA, true);
            assert_eq!(Packet::parse(&response).unwrap().answers.len(), 1, "{zone}");
        }
    }

    #[test]
    fn names_in_answers_have_the_domain_of_the_question() {
        for domain in ["swim.internal", "dc1.swim.internal"] {
            let name = format!("web.service.{domain}");
            let response = ask(&name, TYPE::SRV, false);
            let response = Packet::parse(&response).unwrap();
            let RData::SRV(service) = &response.answers[0].rdata else { panic!("{response:?}") };
            assert_eq!(service.target.to_string(), format!("10-0-0-1.addr.{domain}"));
        }
    }

    /// Returns the last byte of each address in a response.
    fn last_bytes(
        zone: &mut Zone<impl FnMut(&str) -> Result<Arc<NameRecords>, LookupError>>,
        is_datagram: bool,
    ) -> Vec<u8> {
        let request = query("web.service.swim.internal", TYPE::A);
        let response = respond(zone, &request, is_datagram);
        let response = Packet::parse(&response).unwrap();
        let last = |record: &ResourceRecord<'_>| match &record.rdata {
            RData::A(address) => address.address as u8,
            other => panic!("{other:?}"),
        };
        response.answers.iter().map(last).collect()
    }

    #[test]
    fn address_records_rotate_and_srv_records_do_not() {
        for count in [1, 3, usize::MAX] {
            let mut zone = zone(count);
            let firsts: BTreeSet<u8> = (0..200).map(|_| last_bytes(&mut zone, false)[0]).collect();
            assert!(firsts.len() > 50, "{firsts:?}");
            assert_eq!(last_bytes(&mut zone, false).len(), count.min(100));
        }
        let mut zone = zone(usize::MAX);
        let cut: BTreeSet<u8> = (0..200).flat_map(|_| last_bytes(&mut zone, true)).collect();
        let capacity = last_bytes(&mut zone, true);
        assert_eq!(cut, capacity.iter().copied().collect(), "a cut answer has the same ones");
        assert!((25..35).contains(&capacity.len()), "{capacity:?}");
        let mut cut = (0..20).map(|_| ask("web.service.swim.internal", TYPE::SRV, true));
        let first = cut.next().unwrap();
        assert!(cut.all(|response| response == first));
    }

    #[test]
    fn a_response_has_the_first_distinct_addresses_of_its_family_that_fit() {
        let mut rng = fastrand::Rng::with_seed(1);
        let capacity = last_bytes(&mut zone(usize::MAX), true).len();
        for _ in 0..100 {
            let endpoints = Vec::from_iter((0..rng.usize(..100)).map(|_| {
                let ip = std::net::Ipv4Addr::new(10, 0, 0, rng.u8(..60));
                let ips = [ip.into(), ip.to_ipv6_mapped().into(), IpAddr::from([0xfd; 16])];
                let address = SocketAddr::new(ips[rng.usize(..3)], 80);
                RankedEndpoint::new(address, NodeId::new(rng.u64(..9)), rng.u16(..3))
            }));
            let mut expected = BTreeSet::new();
            for endpoint in &endpoints {
                if let IpAddr::V4(ip) = canonical_ip(endpoint.address)
                    && expected.len() < capacity
                {
                    expected.insert(ip.octets()[3]);
                }
            }
            let found = Arc::new(NameRecords::new(endpoints, Vec::new()));
            let lookup = |_: &str| Ok(Arc::clone(&found));
            let mut zone = Zone::new(vec!["swim.internal".into()], usize::MAX, lookup);
            for _ in 0..3 {
                let mut answered = last_bytes(&mut zone, true);
                answered.sort_unstable();
                assert_eq!(answered, Vec::from_iter(expected.iter().copied()));
            }
        }
    }

    /// Attack: registering another member's service at addresses of its choice.
    #[test]
    fn a_member_has_one_share_however_many_addresses_it_has() {
        let candidate = |member, last| {
            RankedEndpoint::new(([10, 0, 0, last], 80).into(), NodeId::new(member), 0)
        };
        // The greedy member also registers the other member's address.
        let addresses = (1..=20).map(|last| candidate(1, last)).chain([candidate(2, 20)]).collect();
        let found = Arc::new(NameRecords { addresses, ..NameRecords::default() });
        for skipped in 0..3 {
            let mut zone = Zone::new(vec!["swim.internal".into()], 1, |_: &str| Ok(found.clone()));
            let answers = (0..400).map(|_| last_bytes(&mut zone, true)[0]);
            let firsts: Vec<_> = answers.step_by(skipped + 1).take(100).collect();
            let share = firsts.iter().filter(|last| **last == 20).count();
            assert!((46..=60).contains(&share), "{share}");
            assert!(firsts.iter().collect::<BTreeSet<_>>().len() > 15, "{firsts:?}");
        }
    }

    #[test]
    fn a_response_that_is_too_long_is_truncated_and_flagged() {
        for (kind, is_datagram, advertised, is_whole) in [
            (TYPE::A, true, 100, false),
            (TYPE::A, true, 1_232, false),
            (TYPE::A, true, 4_096, true),
            (TYPE::SRV, true, 4_096, false),
            (TYPE::SRV, true, 8_192, true),
            (TYPE::A, false, 512, true),
            (TYPE::SRV, false, 512, true),
        ] {
            let request = query("web.service.swim.internal", kind);
            let mut request = Packet::parse(&request).unwrap();
            *request.opt_mut() = Some(OPT {
                opt_codes: Vec::new(),
                udp_packet_size: advertised,
                version: 0,
                flags: 0,
            });
            let request = request.build_bytes_vec().unwrap();
            let response = respond(&mut zone(usize::MAX), &request, is_datagram);
            assert!(response.len() <= usize::from(advertised.max(512)) || !is_datagram);
            let response = Packet::parse(&response).unwrap();
            assert_eq!(response.has_flags(PacketFlag::TRUNCATION), !is_whole);
            assert_eq!(response.answers.len() == 100, is_whole);
            assert!(!response.answers.is_empty());
        }
    }

    #[test]
    fn an_unsupported_or_malformed_request_gets_an_error_code() {
        let request = query("db.service.swim.internal", TYPE::A);
        let question_end = request.len();
        let with = |at: usize, bytes: [u8; 2]| {
            let mut request = request.clone();
            request[at..][..2].copy_from_slice(&bytes);
            request
        };
        for (request, code) in [
            (with(2, [0x28, 0]), ResponseCode::NotImplemented),
            (with(question_end - 2, [0, 3]), ResponseCode::Refused),
            (with(question_end - 2, [0, 5]), ResponseCode::Refused),
            (with(12, [0xc0, 12]), ResponseCode::FormatError),
            (request[..question_end - 3].to_vec(), ResponseCode::FormatError),
        ] {
            let response = respond(&mut zone(usize::MAX), &request, true);
            assert_eq!(response[..4], [0, 7, 0x80 | request[2], code as u8]);
        }
    }

    #[test]
    fn a_client_beyond_its_budget_is_told_to_retry_over_tcp() {
        let request = query("web.service.swim.internal", TYPE::A);
        let response = Query::parse(&request).unwrap().retry_over_tcp_response();
        assert_eq!(response.len(), request.len());
        let response = Packet::parse(&response).unwrap();
        assert!(response.has_flags(PacketFlag::TRUNCATION | PacketFlag::AUTHORITATIVE_ANSWER));
        assert_eq!((response.id(), response.questions.len(), response.answers.len()), (7, 1, 0));
    }

    #[test]
    fn a_domain_has_labels_without_spaces() {
        assert_eq!(normalize_domain("Consul."), Ok("consul".to_owned()));
        for domain in ["", ".", "a..b", ".a", "x y", "ü"] {
            assert!(normalize_domain(domain).is_err(), "{domain:?}");
        }
    }

    #[test]
    fn addresses_are_labels() {
        for (ip, label) in [("10.0.0.7", "10-0-0-7"), ("fd00::1", "fd00-0-0-0-0-0-0-1")] {
            let ip = ip.parse().unwrap();
            assert_eq!((ip_to_label(ip).as_str(), label_to_ip(label)), (label, Some(ip)));
        }
        assert_eq!(label_to_ip("web"), None);
    }
}
