//! The answer to a query, from what a name stands for. Knows nothing of the agent, so that the
//! fuzzer can compile this file alone.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use simple_dns::rdata::{A, AAAA, OPT, RData, SOA, SRV, TXT};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord,
    SimpleDnsError, TYPE,
};

/// Fits into one packet on all common paths.
pub const DATAGRAM_LEN_MAX: u16 = 1_232;
/// Clients that announce no other length take this one.
const DATAGRAM_LEN: u16 = 512;
/// The answer is right now only. Asking again costs a client on this machine microseconds.
const TTL: u32 = 0;

/// The length of the header of a message, in bytes.
const HEADER_LEN: usize = 12;
/// The length of a record without its data, if its name is that of the question.
const RECORD_LEN: usize = 12;
/// The same for an SRV record without the text of its target: three numbers, and a length at each
/// end of that name. Targets are not compressed (RFC 2782).
const SRV_LEN: usize = RECORD_LEN + 8;
const FORMAT_ERROR: u8 = 1;
const NOT_IMPLEMENTED: u8 = 4;

/// The golden ratio and the root of two, as fractions of 2^64. Their multiples spread evenly, also
/// if a client sees only every second or third one: most ask for A and AAAA in turns.
const MEMBER_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
const INSTANCE_STEP: u64 = 0x6a09_e667_f3bc_c909;

/// What a name stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Its addresses, always in the same order. One can be there more than once.
    pub places: Vec<Place>,
    /// What its TXT record says.
    pub texts: Vec<String>,
}

/// An address of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Port 0 stands for none.
    pub address: SocketAddr,
    /// 0 for the nearest ones, and one number for all that are about equally far.
    pub distance: u16,
    /// The id of the member that offers it.
    pub member: u64,
}

impl Found {
    /// A name with one address and no port.
    pub fn at(ip: IpAddr) -> Self {
        let place = Place { address: SocketAddr::new(ip, 0), distance: 0, member: 0 };
        Self { places: vec![place], texts: Vec::new() }
    }
}

/// A domain as a [`Zone`] needs it.
///
/// # Errors
///
/// A label is empty, too long, or has other characters than letters, digits, `-` and `_`.
pub fn checked_domain(domain: &str) -> Result<String, String> {
    let domain = domain.strip_suffix('.').unwrap_or(domain).to_ascii_lowercase();
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_valid);
    match Name::new(&domain) {
        Ok(_) if domain.split('.').all(is_label) => Ok(domain),
        _ => Err(format!(
            "{domain:?} is no domain; use letters, digits, - and _, as in swim.internal"
        )),
    }
}

/// The names below some domains.
pub struct Zone<F> {
    /// Without a dot at their ends.
    domains: Vec<String>,
    /// Maximum number of addresses in an answer of type A or AAAA.
    addresses_max: usize,
    /// Selects the address that is the first one in an answer.
    turn: u64,
    /// What a name without the domain stands for.
    find: F,
}

/// Why a name stands for nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// There is no such name.
    Unknown,
    /// It may exist: this agent does not know everything yet.
    NotYet,
}

impl<F: FnMut(&str) -> Result<Arc<Found>, Missing>> Zone<F> {
    /// Each of the `domains` is a [`checked_domain`].
    pub fn new(domains: Vec<String>, addresses_max: usize, find: F) -> Self {
        // Agents that start together must not begin with the same address.
        Self { domains, addresses_max, turn: RandomState::new().hash_one(0), find }
    }

    /// The answer to a request. Over UDP, the client can announce a shorter length than `len_max`.
    /// `None` for what is no query.
    pub fn answer(&mut self, request: &[u8], len_max: u16, is_datagram: bool) -> Option<Vec<u8>> {
        if !is_request(request) {
            return None;
        }
        let request = match Packet::parse(request) {
            Ok(request) => request,
            // Without an answer, a client would wait until its timeout.
            Err(error) => return refusal(request, &error),
        };
        let mut reply = Packet::new_reply(request.id());
        *reply.opcode_mut() = request.opcode();
        if request.has_flags(PacketFlag::RECURSION_DESIRED) {
            reply.set_flags(PacketFlag::RECURSION_DESIRED);
        }
        let announced = request.opt().map_or(0, |opt| opt.udp_packet_size).max(DATAGRAM_LEN);
        *reply.opt_mut() = request.opt().map(|_| OPT {
            opt_codes: Vec::new(),
            udp_packet_size: DATAGRAM_LEN_MAX,
            version: 0,
        });
        let len_max = usize::from(if is_datagram { len_max.min(announced) } else { len_max });
        *reply.rcode_mut() = if request.opcode() != OPCODE::StandardQuery {
            RCODE::NotImplemented
        } else if let [question] = &request.questions[..] {
            reply.questions.push(question.clone());
            self.add_records(question, len_max, &mut reply)
        } else {
            RCODE::FormatError
        };
        shortened(reply, len_max)
    }

    fn add_records(
        &mut self,
        question: &Question<'_>,
        len_max: usize,
        reply: &mut Packet<'_>,
    ) -> RCODE {
        if !matches!(question.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY) {
            return RCODE::Refused;
        }
        let text = question.qname.to_string().to_ascii_lowercase();
        let Some((prefix, domain)) = self.split(&text) else { return RCODE::Refused };
        reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        let is_zone = prefix.is_empty() || ZONES.contains(&prefix);
        let found = if is_zone { Ok(Arc::default()) } else { (self.find)(prefix) };
        if let Ok(found) = &found {
            let name = &question.qname;
            match question.qtype {
                QTYPE::TYPE(TYPE::SRV) => add_srv_records(name, domain, found, len_max, reply),
                QTYPE::TYPE(TYPE::TXT) => reply.answers.extend(texts(name, &found.texts)),
                QTYPE::TYPE(TYPE::SOA) if is_zone => reply.answers.push(authority(&text)),
                kind => self.add_addresses(name, kind, found, len_max, reply),
            }
        }
        if reply.answers.is_empty() {
            reply.name_servers.push(authority(zone_of(&text, prefix)));
        }
        // A name without records of one kind can have others. After "no such name", some clients
        // ask for no other kind.
        match found {
            Ok(_) => RCODE::NoError,
            Err(Missing::Unknown) => RCODE::NameError,
            Err(Missing::NotYet) => RCODE::ServerFailure,
        }
    }

    /// A name without its domain, and that domain. `None` if it is in none.
    fn split<'n>(&self, name: &'n str) -> Option<(&'n str, &'n str)> {
        // One domain can be below another one.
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

    /// The nearest first. Clients prefer the first address, so equally near members take turns, and
    /// so do the addresses of each. A member gets one share, however many addresses it offers.
    fn add_addresses(
        &mut self,
        name: &Name<'_>,
        kind: QTYPE,
        found: &Found,
        len_max: usize,
        reply: &mut Packet<'_>,
    ) {
        let mut places: Vec<_> = found.places.iter().filter(|it| it.is_of_kind(kind)).collect();
        // Before they take turns: a cut answer always has the same ones.
        let fitting = fitting_addresses(reply, kind, len_max);
        if fitting < places.len().min(self.addresses_max) {
            let mut ips = BTreeSet::new();
            let end = places.iter().position(|it| ips.insert(it.ip()) && ips.len() > fitting);
            if let Some(end) = end {
                places.truncate(end);
                reply.set_flags(PacketFlag::TRUNCATION);
            }
        }

        self.turn = self.turn.wrapping_add(1);
        places.sort_unstable_by_key(|place| (place.distance, place.member, place.address));
        let mut ranked = Vec::with_capacity(places.len());
        for of_member in places.chunk_by_mut(|one, next| one.member == next.member) {
            of_member.rotate_left(self.first(INSTANCE_STEP, of_member.len()));
            let numbered = of_member.iter().enumerate();
            ranked.extend(numbered.map(|(number, place)| ((place.distance, number), place.ip())));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        for equals in ranked.chunk_by_mut(|(one, _), (next, _)| one == next) {
            equals.rotate_left(self.first(MEMBER_STEP, equals.len()));
        }

        let mut seen = BTreeSet::new();
        let ips = ranked.into_iter().map(|(_, ip)| ip).filter(|ip| seen.insert(*ip));
        reply.answers.extend(ips.take(self.addresses_max).map(|ip| record(name, address(ip))));
    }

    /// Which of so many is the first one in this turn.
    fn first(&self, step: u64, count: usize) -> usize {
        ((u128::from(self.turn.wrapping_mul(step)) * count as u128) >> u64::BITS) as usize
    }
}

impl Place {
    fn ip(&self) -> IpAddr {
        self.address.ip().to_canonical()
    }

    fn is_of_kind(&self, kind: QTYPE) -> bool {
        let own = if self.ip().is_ipv4() { TYPE::A } else { TYPE::AAAA };
        kind == QTYPE::ANY || kind == QTYPE::TYPE(own)
    }
}

/// How many addresses fit an answer that has none yet.
fn fitting_addresses(reply: &Packet<'_>, kind: QTYPE, len_max: usize) -> usize {
    let record_len = match kind {
        QTYPE::TYPE(TYPE::A) => RECORD_LEN + 4,
        _ => RECORD_LEN + 16,
    };
    room_in(reply, len_max) / record_len
}

/// The bytes that an answer has left for further records.
fn room_in(reply: &Packet<'_>, len_max: usize) -> usize {
    reply.build_bytes_vec_compressed().map_or(0, |message| len_max.saturating_sub(message.len()))
}

/// The zones below a domain. A resolver can forward any of them alone.
const ZONES: [&str; 3] = ["service", "node", "addr"];

/// The lowest zone with a name, which is `prefix` and its domain. Resolvers reject an answer with
/// the authority of a zone above the one that they forward.
fn zone_of<'n>(name: &'n str, prefix: &str) -> &'n str {
    let kind = prefix.rsplit('.').next().unwrap_or_default();
    let start = prefix.len() - if ZONES.contains(&kind) { kind.len() } else { 0 };
    name[start..].trim_start_matches('.')
}

/// Clients select by priority. Some take a cut answer for all of it, so the order never changes,
/// and neither does the part that fits.
///
/// The names of members can be invalid in DNS, and a service can have another address than its
/// member. So each address has a name of its own.
fn add_srv_records(
    name: &Name<'_>,
    domain: &str,
    found: &Found,
    len_max: usize,
    reply: &mut Packet<'_>,
) {
    let mut room = room_in(reply, len_max);
    let mut places = BTreeSet::new();
    let mut targets = Vec::new();
    for Place { address: place, distance, .. } in &found.places {
        if place.port() == 0 || !places.insert(place) {
            continue;
        }
        let target = format!("{}.addr.{domain}", label_of(place.ip()));
        // Records that do not fit are not made: of hundreds, they would take most of the time.
        let Some(rest) = room.checked_sub(SRV_LEN + target.len()) else {
            reply.set_flags(PacketFlag::TRUNCATION);
            return;
        };
        room = rest;
        // An error if the domain is very long.
        let Ok(target) = Name::new(&target).map(Name::into_owned) else { continue };
        targets.push((place.ip(), target.clone()));
        let data = SRV { priority: *distance, weight: 1, port: place.port(), target };
        reply.answers.push(record(name, RData::SRV(data)));
    }
    let mut ips = BTreeSet::new();
    targets.retain(|(ip, _)| ips.insert(*ip));
    reply.additional_records.extend(targets.iter().map(|(ip, name)| record(name, address(*ip))));
}

/// Says that a missing record is missing only now.
fn authority(zone: &str) -> ResourceRecord<'static> {
    let zone = Name::new_unchecked(zone).into_owned();
    let (mname, rname) = (zone.clone(), zone.clone());
    let (refresh, retry, expire) = (3_600, 600, 86_400);
    let soa = SOA { mname, rname, serial: 1, refresh, retry, expire, minimum: TTL };
    record(&zone, RData::SOA(soa))
}

fn record<'a>(name: &Name<'_>, data: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name.clone().into_owned(), CLASS::IN, TTL, data)
}

fn address(ip: IpAddr) -> RData<'static> {
    match ip.to_canonical() {
        IpAddr::V4(ip) => RData::A(A { address: ip.into() }),
        IpAddr::V6(ip) => RData::AAAA(AAAA { address: ip.into() }),
    }
}

/// `None` without texts. Leaves out those that are longer than a string of DNS.
fn texts(name: &Name<'_>, texts: &[String]) -> Option<ResourceRecord<'static>> {
    let mut data = TXT::new();
    let strings = texts.iter().filter_map(|text| text.clone().try_into().ok());
    strings.for_each(|text| data.add_char_string(text));
    (!texts.is_empty()).then(|| record(name, RData::TXT(data)))
}

/// Whether these bytes have the header of a request.
fn is_request(bytes: &[u8]) -> bool {
    bytes.len() >= HEADER_LEN && bytes[2] & 0x80 == 0
}

/// An answer that is no longer than its request, and costs no search: ask again over TCP. `None`
/// for what is no query.
pub fn deferral(request: &[u8]) -> Option<Vec<u8>> {
    if !is_request(request) {
        return None;
    }
    let len_max = request.len();
    let request = match Packet::parse(request) {
        Ok(request) => request,
        Err(error) => return refusal(request, &error),
    };
    let mut reply = Packet::new_reply(request.id());
    *reply.opcode_mut() = request.opcode();
    reply.set_flags(PacketFlag::TRUNCATION);
    if request.has_flags(PacketFlag::RECURSION_DESIRED) {
        reply.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    reply.questions = request.questions;
    shortened(reply, len_max)
}

/// The header of an answer to a request that the library cannot read: it is damaged, or has a rare
/// type.
fn refusal(request: &[u8], error: &SimpleDnsError) -> Option<Vec<u8>> {
    let mut answer = vec![0; HEADER_LEN];
    answer[..2].copy_from_slice(request.get(..2)?);
    // An answer, with the kind of the request and its wish for recursion.
    answer[2] = 0x80 | request.get(2)? & 0x79;
    let is_query = answer[2] & 0x78 == 0;
    let is_unknown_type =
        matches!(error, SimpleDnsError::InvalidQType(_) | SimpleDnsError::InvalidClass(_));
    answer[3] = if !is_query || is_unknown_type { NOT_IMPLEMENTED } else { FORMAT_ERROR };
    Some(answer)
}

/// `10-0-0-7`, `fd00-0-0-0-0-0-0-1`.
fn label_of(ip: IpAddr) -> String {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.to_string().replace('.', "-"),
        IpAddr::V6(ip) => ip.segments().map(|part| format!("{part:x}")).join("-"),
    }
}

/// The address that a label stands for.
pub fn ip_of(label: &str) -> Option<IpAddr> {
    label.replace('-', ".").parse().or_else(|_| label.replace('-', ":").parse()).ok()
}

/// Leaves out what is too long, the farthest first. The client then asks again over TCP.
fn shortened(mut reply: Packet<'_>, len_max: usize) -> Option<Vec<u8>> {
    loop {
        let message = reply.build_bytes_vec_compressed().ok()?;
        if message.len() <= len_max {
            return Some(message);
        }
        // Clients can ask for the addresses of SRV records.
        if !reply.additional_records.is_empty() {
            reply.additional_records.clear();
            continue;
        }
        reply.set_flags(PacketFlag::TRUNCATION);
        match reply.answers.len() {
            0 if reply.name_servers.is_empty() => return None,
            0 => reply.name_servers.clear(),
            len => reply.answers.truncate((len - 1).min(len * len_max / message.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::{QCLASS, Question};

    use super::super::fuzzed::examples;
    use super::*;

    fn query(name: &str, kind: TYPE) -> Vec<u8> {
        let mut request = Packet::new_query(7);
        let name = Name::new_unchecked(name);
        request.questions.push(Question::new(name, kind.into(), QCLASS::CLASS(CLASS::IN), false));
        request.build_bytes_vec().unwrap()
    }

    type Examples = fn(&str) -> Result<Arc<Found>, Missing>;

    fn zone(addresses_max: usize) -> Zone<Examples> {
        let domains = ["Swim.Internal.", "dc1.swim.internal"].map(|it| checked_domain(it).unwrap());
        Zone::new(domains.into(), addresses_max, examples)
    }

    fn ask(name: &str, kind: TYPE, len_max: u16, is_datagram: bool) -> Vec<u8> {
        zone(usize::MAX).answer(&query(name, kind), len_max, is_datagram).unwrap()
    }

    #[test]
    fn only_names_that_do_not_exist_have_the_error_for_that() {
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
            let answer = ask(name, kind, DATAGRAM_LEN_MAX, true);
            let answer = Packet::parse(&answer).unwrap();
            assert_eq!((answer.rcode(), answer.answers.len()), (code, answers), "{name} {kind:?}");
            assert_eq!(
                answer.name_servers.len(),
                usize::from(answers == 0 && code != RCODE::Refused)
            );
        }
    }

    /// BIND and others reject an authority above the zone that they forward.
    #[test]
    fn the_authority_is_that_of_the_lowest_zone_that_can_be_forwarded() {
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
            let answer = ask(name, kind, DATAGRAM_LEN_MAX, true);
            let answer = Packet::parse(&answer).unwrap();
            assert_eq!(answer.name_servers[0].name.to_string(), zone, "{name}");
            let answer = ask(zone, TYPE::SOA, DATAGRAM_LEN_MAX, true);
            assert_eq!(Packet::parse(&answer).unwrap().answers.len(), 1, "{zone}");
        }
    }

    #[test]
    fn names_in_answers_have_the_domain_of_the_question() {
        for domain in ["swim.internal", "dc1.swim.internal"] {
            let name = format!("web.service.{domain}");
            let answer = ask(&name, TYPE::SRV, u16::MAX, false);
            let answer = Packet::parse(&answer).unwrap();
            let RData::SRV(service) = &answer.answers[0].rdata else { panic!("{answer:?}") };
            assert_eq!(service.target.to_string(), format!("10-0-0-1.addr.{domain}"));
        }
    }

    /// The addresses in an answer, by their last byte.
    fn last_bytes(
        zone: &mut Zone<impl FnMut(&str) -> Result<Arc<Found>, Missing>>,
        is_datagram: bool,
    ) -> Vec<u8> {
        let request = query("web.service.swim.internal", TYPE::A);
        let answer = zone.answer(&request, u16::MAX, is_datagram).unwrap();
        let answer = Packet::parse(&answer).unwrap();
        let last = |record: &ResourceRecord<'_>| match &record.rdata {
            RData::A(address) => address.address as u8,
            other => panic!("{other:?}"),
        };
        answer.answers.iter().map(last).collect()
    }

    #[test]
    fn addresses_take_turns_and_services_do_not() {
        for count in [1, 3, usize::MAX] {
            let mut zone = zone(count);
            let firsts: BTreeSet<u8> = (0..200).map(|_| last_bytes(&mut zone, false)[0]).collect();
            assert!(firsts.len() > 50, "{firsts:?}");
            assert_eq!(last_bytes(&mut zone, false).len(), count.min(100));
        }
        let mut zone = zone(usize::MAX);
        let cut: BTreeSet<u8> = (0..200).flat_map(|_| last_bytes(&mut zone, true)).collect();
        let fitting = last_bytes(&mut zone, true);
        assert_eq!(cut, fitting.iter().copied().collect(), "a cut answer has the same ones");
        assert!((25..35).contains(&fitting.len()), "{fitting:?}");
        let mut cut = (0..20).map(|_| ask("web.service.swim.internal", TYPE::SRV, 512, true));
        let first = cut.next().unwrap();
        assert!(cut.all(|answer| answer == first));
    }

    #[test]
    fn a_member_has_one_share_however_many_addresses_it_offers() {
        let place =
            |member, last| Place { address: ([10, 0, 0, last], 80).into(), distance: 0, member };
        // The greedy member also offers the address of the other one.
        let places = (1..=20).map(|last| place(1, last)).chain([place(2, 20)]).collect();
        let found = Arc::new(Found { places, texts: Vec::new() });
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
    fn what_is_too_long_is_left_out_and_the_client_is_told() {
        for (kind, is_datagram, len_max, is_whole) in [
            (TYPE::A, true, DATAGRAM_LEN_MAX, false),
            (TYPE::A, true, 100, false),
            (TYPE::SRV, true, DATAGRAM_LEN_MAX, false),
            (TYPE::A, false, u16::MAX, true),
            (TYPE::SRV, false, u16::MAX, true),
        ] {
            let answer = ask("web.service.swim.internal", kind, len_max, is_datagram);
            assert!(answer.len() <= usize::from(len_max.min(DATAGRAM_LEN)) || !is_datagram);
            let answer = Packet::parse(&answer).unwrap();
            assert_eq!(answer.has_flags(PacketFlag::TRUNCATION), !is_whole);
            assert_eq!(answer.answers.len() == 100, is_whole);
            assert!(!answer.answers.is_empty());
        }
    }

    #[test]
    fn a_request_that_cannot_be_answered_gets_the_reason() {
        let request = query("db.service.swim.internal", TYPE::A);
        let question_end = request.len();
        let with = |from_end: usize, bytes: [u8; 2]| {
            let mut request = request.clone();
            request[question_end - from_end..][..2].copy_from_slice(&bytes);
            request
        };
        for (request, code) in [
            (with(4, [0xff, 0x7f]), RCODE::NotImplemented),
            (with(2, [0, 3]), RCODE::Refused),
            (with(2, [0, 5]), RCODE::NotImplemented),
            (request[..question_end - 3].to_vec(), RCODE::FormatError),
        ] {
            let answer = zone(usize::MAX).answer(&request, DATAGRAM_LEN_MAX, true).unwrap();
            let answer = Packet::parse(&answer).unwrap();
            assert!(answer.has_flags(PacketFlag::RESPONSE));
            assert_eq!((answer.id(), answer.rcode()), (7, code));
        }
    }

    #[test]
    fn a_client_with_too_many_questions_is_told_to_ask_over_tcp() {
        let request = query("web.service.swim.internal", TYPE::A);
        let answer = deferral(&request).unwrap();
        assert_eq!(answer.len(), request.len());
        let answer = Packet::parse(&answer).unwrap();
        assert!(answer.has_flags(PacketFlag::TRUNCATION) && answer.answers.is_empty());
        assert_eq!((answer.id(), answer.questions.len()), (7, 1));
    }

    #[test]
    fn a_domain_has_labels_without_spaces() {
        assert_eq!(checked_domain("Consul."), Ok("consul".to_owned()));
        for domain in ["", ".", "a..b", ".a", "x y", "ü"] {
            assert!(checked_domain(domain).is_err(), "{domain:?}");
        }
    }

    #[test]
    fn addresses_are_labels() {
        for (ip, label) in [("10.0.0.7", "10-0-0-7"), ("fd00::1", "fd00-0-0-0-0-0-0-1")] {
            let ip = ip.parse().unwrap();
            assert_eq!((label_of(ip).as_str(), ip_of(label)), (label, Some(ip)));
        }
        assert_eq!(ip_of("web"), None);
    }
}
