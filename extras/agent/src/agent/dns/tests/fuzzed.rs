//! Any bytes as queries: the driver of the fuzz target `dns`, which compiles this file too.

use std::net::SocketAddr;
use std::sync::Arc;

use super::answer::{
    DATAGRAM_LEN_MAX, Found, Missing, Place, Zone, checked_domain, deferral, ip_of,
};

/// Runs any bytes as queries, for the fuzzer and the tests.
///
/// # Panics
///
/// An answer is too long, or no answer.
pub fn check(request: &[u8]) {
    if let Some(answer) = deferral(request) {
        assert!(answer.len() <= request.len(), "{} bytes", answer.len());
        assert_eq!(answer.get(..2), request.get(..2), "it has another number");
        assert_eq!(deferral(&answer), None, "two servers could go on");
    }
    let domains =
        ["swim.internal", "dc1.swim.internal"].map(|it| checked_domain(it).expect("valid"));
    let mut zone = Zone::new(domains.into(), usize::MAX, examples);
    for (len_max, is_datagram) in [(100, true), (DATAGRAM_LEN_MAX, true), (u16::MAX, false)] {
        let Some(answer) = zone.answer(request, len_max, is_datagram) else { continue };
        assert!(answer.len() <= len_max.into(), "{} bytes", answer.len());
        assert_eq!(answer.get(..2), request.get(..2), "it has another number");
        assert_eq!(zone.answer(&answer, len_max, is_datagram), None, "two servers could go on");
    }
}

/// What some names stand for.
pub fn examples(name: &str) -> Result<Arc<Found>, Missing> {
    let found = match name {
        "web.service" => Found { places: places(100, 80), texts: Vec::new() },
        "db.service" => Found { places: places(2, 0), texts: vec!["a=b".to_owned()] },
        "later.service" => return Err(Missing::NotYet),
        "gone.service" => Found::default(),
        _ => Found::at(name.strip_suffix(".addr").and_then(ip_of).ok_or(Missing::Unknown)?),
    };
    Ok(Arc::new(found))
}

/// One at each member.
fn places(count: u8, port: u16) -> Vec<Place> {
    let addresses = (1..=count).map(|last| SocketAddr::from(([10, 0, 0, last], port)));
    addresses.zip(0..).map(|(address, member)| Place { address, distance: 0, member }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corpus() -> Vec<Vec<u8>> {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/dns");
        let files = std::fs::read_dir(directory).unwrap();
        files.map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect()
    }

    #[test]
    fn the_fuzz_corpus_breaks_no_rule() {
        let corpus = corpus();
        assert!(!corpus.is_empty());
        corpus.iter().for_each(|request| check(request));
    }

    #[test]
    fn damaged_queries_break_no_rule() {
        let (corpus, mut rng) = (corpus(), fastrand::Rng::with_seed(7));
        for _ in 0..20_000 {
            let mut request = rng.choice(&corpus).unwrap().clone();
            for _ in 0..rng.usize(1..5) {
                let at = rng.usize(..request.len().max(1));
                match request.get_mut(at) {
                    Some(byte) if rng.bool() => *byte = rng.u8(..),
                    _ => request.insert(at.min(request.len()), rng.u8(..)),
                }
            }
            check(&request);
        }
    }
}
