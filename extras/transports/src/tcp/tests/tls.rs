//! Connections with TLS: who is refused, and what each side says about it.

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use swim_tokio::encryption::{Key, KeyRing};

use super::super::security::MAX_TLS_AGE;
use super::certificates::{EXPIRED, LEAF, Pki, warnings};
use super::*;
use crate::{Tls, TlsFiles};

pub(super) fn open_with(tls: Tls) -> Endpoint {
    Endpoint::open(settings(), Security::Tls(tls)).unwrap()
}

pub(super) fn load(files: TlsFiles) -> Endpoint {
    open_with(files.load().unwrap())
}

/// Unlike [`TlsFiles`], this does not check the member's own certificate.
fn own_configs(pki: &Pki, name: &str, is_mutual: bool) -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let certificate = |name| CertificateDer::from_pem_file(pki.path(&format!("{name}.crt")));
    let chain = vec![certificate(name).unwrap()];
    let key = PrivateKeyDer::from_pem_file(pki.path(&format!("{name}.key"))).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca").unwrap()).unwrap();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let client = client.with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(roots.clone());
    let (client, verifier) = if is_mutual {
        let client = client.with_client_auth_cert(chain.clone(), key.clone_key()).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        (client, verifier.build().unwrap())
    } else {
        (client.with_no_client_auth(), WebPkiClientVerifier::no_client_auth())
    };
    let server =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let server = server.unwrap().with_client_cert_verifier(verifier);
    (Arc::new(client), Arc::new(server.with_single_cert(chain, key).unwrap()))
}

fn unchecked(pki: &Pki, name: &str, is_mutual: bool) -> Endpoint {
    let (client, server) = own_configs(pki, name, is_mutual);
    open_with(Tls::from_rustls(client, server, Some("swim.test".try_into().unwrap())))
}

impl Endpoint {
    fn warnings(&self, text: &str) -> usize {
        // Another test may have had the same port.
        let test = std::thread::current();
        warnings(&[test.name().unwrap(), &format!("local={} ", self.address()), text])
    }

    /// Sends a packet that must not arrive, and waits for the warning of each side.
    pub(super) async fn is_refused_by(&self, peer: &Self, [own, peers]: [&str; 2]) {
        let before = (self.stats().tls_errors, peer.stats().tls_errors);
        self.send(b"packet", peer.address()).unwrap();
        until(|| self.stats().tls_errors > before.0 && peer.stats().tls_errors > before.1).await;
        assert_eq!((self.warnings(own), peer.warnings(peers)), (1, 1), "{own}; {peers}");
        assert_eq!(peer.stats().packets_received, 0);
    }
}

#[tokio::test]
async fn members_with_tls_form_a_cluster() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let tcp = settings().tls(pki.files("a", "ca").load().unwrap());
    let a = tcp.clone().listen(Swim::builder("a")).unwrap().0.start().await.unwrap();
    let (b, _) = tcp.listen(Swim::builder("b").seed(a.local_addr())).unwrap();
    let b = b.start().await.unwrap();
    until(|| a.live_count() == 2 && b.live_count() == 2).await;
}

/// Attack: connecting or listening without an accepted certificate.
#[tokio::test]
async fn another_ca_is_refused_in_both_directions_even_with_the_same_name() {
    for subject in ["other", "ca"] {
        let pki = Pki::new();
        pki.add_ca("other", subject);
        pki.issue("a", "ca", LEAF);
        pki.issue("b", "other", LEAF);
        // Only the check of `a` can stop these connections.
        pki.write("both.crt", pki.read("ca.crt") + &pki.read("other.crt"));
        let members = || (load(pki.files("a", "ca")), load(pki.files("b", "both")));
        let (found, told) = ("peer's certificate is from an unknown CA", "as from an unknown CA");
        let (a, b) = members();
        a.is_refused_by(&b, [found, told]).await;
        let (a, b) = members();
        b.is_refused_by(&a, [told, found]).await;
    }
}

#[tokio::test]
async fn an_expired_certificate_is_named_on_both_sides_but_not_again_and_again() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    pki.add_key("b");
    pki.sign("b", "ca", LEAF, EXPIRED);
    let (a, b) = (load(pki.files("a", "ca")), unchecked(&pki, "b", true));
    let (found, told) = ("peer's certificate has expired", "this member's certificate as expired");
    for _ in 0..5 {
        a.is_refused_by(&b, [found, told]).await;
        b.is_refused_by(&a, [told, found]).await;
    }
    skip(Duration::from_secs(60)).await;
    a.send(b"packet", b.address()).unwrap();
    until(|| a.warnings(found) == 2).await;
}

#[tokio::test]
async fn a_peer_without_tls_is_named_on_both_sides() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let (lacks, has) = ("the peer does not use TLS", "the peer uses TLS, but this member does not");
    load(pki.files("a", "ca")).is_refused_by(&open(), [lacks, has]).await;
    open().is_refused_by(&load(pki.files("a", "ca")), [has, lacks]).await;

    // Commit 9fcb9391 resets the connection without a response.
    let (a, (listener, old)) = (load(pki.files("a", "ca")), bind(settings().address).unwrap());
    a.send(b"packet", old).unwrap();
    frames(soon(listener.accept()).await.unwrap().0).read_hello().await.unwrap_err();
    until(|| a.warnings("it may not use TLS") == 1).await;
}

#[tokio::test]
async fn a_peer_name_excludes_other_certificates_of_the_ca() {
    let pki = Pki::new();
    pki.issue("other", "ca", "subjectAltName=DNS:web.test,URI:spiffe://test/swim/x,IP:10.0.0.2");
    for (kind, name) in [("DNS", "swim.test"), ("URI", "spiffe://test/swim"), ("IP", "10.0.0.1")] {
        pki.issue("a", "ca", &format!("subjectAltName={kind}:{name}"));
        let strict = || load(pki.files("a", "ca").peer_name("former.test").peer_name(name));
        let other = || load(pki.files("other", "ca").any_peer());
        strict().deliver_to(&strict()).await;
        let (found, told) = ("lacks the required name", "rejects this member's certificate");
        strict().is_refused_by(&other(), [found, told]).await;
        other().is_refused_by(&strict(), [told, found]).await;
    }
}

/// Attack: connecting or listening without an accepted certificate.
#[tokio::test]
async fn a_peer_needs_a_name_of_the_own_certificate_unless_any_is_chosen() {
    let pki = Pki::new();
    let common = "DNS:localhost,IP:127.0.0.1";
    pki.issue("a", "ca", &format!("subjectAltName=DNS:a.test,DNS:swim.test,{common}"));
    pki.issue("b", "ca", "subjectAltName=DNS:b.test,DNS:SWIM.test");
    load(pki.files("a", "ca")).deliver_to(&load(pki.files("b", "ca"))).await;
    for names in [&format!("subjectAltName=DNS:shop.test,{common}"), "subjectAltName=DNS:*.test"] {
        pki.issue("other", "ca", names);
        let (own, other) = (|| pki.files("a", "ca"), || load(pki.files("other", "ca").any_peer()));
        let (found, told) = ("shares no subject alternative name", "--tls-any-peer");
        load(own()).is_refused_by(&other(), [found, told]).await;
        other().is_refused_by(&load(own()), [told, found]).await;
        other().deliver_to(&load(own().any_peer())).await;
    }
}

#[tokio::test]
async fn localhost_is_no_name_of_a_cluster() {
    let pki = Pki::new();
    ["a", "other"]
        .into_iter()
        .for_each(|name| pki.issue(name, "ca", "subjectAltName=DNS:localhost"));
    let own = || load(pki.files("a", "ca"));
    own().deliver_to(&own()).await;
    let causes = ["shares no subject alternative name", "--tls-any-peer"];
    own().is_refused_by(&load(pki.files("other", "ca")), causes).await;
}

#[tokio::test]
async fn a_wildcard_does_not_match_a_peer_name() {
    let pki = Pki::new();
    pki.issue("a", "ca", "subjectAltName=DNS:swim.example.test");
    pki.issue("other", "ca", "subjectAltName=DNS:*.example.test");
    let a = load(pki.files("a", "ca").peer_name("swim.example.test"));
    let causes = ["rejects this member's certificate", "a wildcard does not count"];
    load(pki.files("other", "ca").any_peer()).is_refused_by(&a, causes).await;
}

#[tokio::test]
async fn members_with_a_key_need_no_common_name() {
    let pki = Pki::new();
    let mut members: Vec<Swim> = Vec::new();
    for name in ["a", "b"] {
        pki.issue(name, "ca", &format!("subjectAltName=DNS:{name}.test"));
        let member = Swim::builder(name).keys(KeyRing::new(Key::new([7; 32])));
        let member = members.iter().fold(member, |member, seed| member.seed(seed.local_addr()));
        let (member, _) =
            settings().tls(pki.files(name, "ca").load().unwrap()).listen(member).unwrap();
        members.push(member.start().await.unwrap());
    }
    until(|| members.iter().all(|it| it.live_count() == 2)).await;
}

/// Attack: connecting or listening without an accepted certificate.
#[tokio::test]
async fn a_tls_fallback_starts_beside_cleartext_only_on_request() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let tcp = settings().tls(pki.files("a", "ca").load().unwrap());
    let start = async |tcp: TcpWithTls, member| tcp.listen_as_fallback(member)?.0.start().await;
    let refused = start(tcp.clone(), Swim::builder("a")).await;
    assert!(matches!(refused, Err(StartError::CleartextBesideFallback)));
    start(tcp.clone(), Swim::builder("a").keys(KeyRing::new(Key::new([7; 32])))).await.unwrap();
    start(tcp.allow_cleartext_udp(), Swim::builder("a")).await.unwrap();
}

#[tokio::test]
async fn a_client_needs_a_certificate_even_if_the_configuration_asks_for_none() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let anonymous = unchecked(&pki, "a", false);
    for server in [load(pki.files("a", "ca")), unchecked(&pki, "a", false)] {
        anonymous.send(b"packet", server.address()).unwrap();
        until(|| server.warnings("the peer sent no certificate") == 1).await;
        assert_eq!(server.stats().packets_received, 0);
    }
}

#[tokio::test]
async fn without_a_server_name_an_own_configuration_checks_the_address() {
    let pki = Pki::new();
    pki.issue("a", "ca", "subjectAltName=IP:127.0.0.1");
    pki.issue("b", "ca", LEAF);
    let [a, b] = ["a", "b"].map(|name| {
        let (client, server) = own_configs(&pki, name, true);
        open_with(Tls::from_rustls(client, server, None))
    });
    a.is_refused_by(&b, ["lacks the required name", "rejects this member's certificate"]).await;
    b.deliver_to(&a).await;
}

/// Attack: keeping a connection after its certificate has expired, or its CA was removed.
#[tokio::test]
async fn no_connection_outlives_its_handshake_by_more_than_ten_minutes() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let tls = pki.files("a", "ca").load().unwrap();
    let [a, b] = [(); 2].map(|()| open_with(tls.clone()));
    let stream = TcpStream::connect(b.address()).await.unwrap();
    let mut stubborn = Frames::new(tls.connect(stream, b.address().ip(), false).await.unwrap());
    stubborn.write(Hello { port: 1, instance: 1 }.encode()).await.unwrap();
    soon(stubborn.read_hello()).await.unwrap();

    for minute in 1..=2 * MAX_TLS_AGE.as_secs() / 60 {
        stubborn.write("packet".into()).await.unwrap();
        assert!(next(&mut stubborn).await.is_some(), "minute {minute}");
        a.deliver_to(&b).await;
        // Let the acknowledgment arrive.
        time::sleep(Duration::from_millis(20)).await;
        skip(Duration::from_secs(61)).await;
    }
    stubborn.write("packet".into()).await.unwrap();
    assert_eq!(next(&mut stubborn).await, None);
    a.deliver_to(&b).await;
    assert_eq!(a.stats(), TcpStats::default());
}
