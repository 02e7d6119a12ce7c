//! Clients behind a local proxy or NAT, and members that know nothing of address frames.

use super::super::source::{MAX_EARLY_LEN, is_local};
use super::super::wire::encode_address;
use super::*;

/// A handshake from port 7946, as commit 9fcb9391 writes it.
const PLAIN_HELLO: &[u8] = b"\0\0\0\x12swimtcp1\x1f\x0a\x9c\x01\xe2\x47\x55\x10\xab\x03";
const PACKET: &[u8] = b"\0\0\0\x06packet";
const ACK: &[u8] = b"\0\0\0\0";

impl Endpoint {
    fn has_client(&self, address: &str) -> bool {
        let address = address.parse().unwrap();
        self.shared.with_sockets(|it| it.incoming.has_heard(address, TIMEOUT)).unwrap()
    }

    /// Returns the handshake that commit 9fcb9391 expects from this member.
    fn plain_hello(&self) -> Vec<u8> {
        let (port, instance) = (self.address().port(), self.shared.hello.instance);
        [&b"\0\0\0\x12swimtcp1"[..], &port.to_be_bytes(), &instance.to_be_bytes()].concat()
    }
}

async fn expect(stream: &mut TcpStream, parts: &[&[u8]]) {
    let mut bytes = vec![0; parts.concat().len()];
    soon(stream.read_exact(&mut bytes)).await.unwrap();
    assert_eq!(bytes, parts.concat());
}

/// Connects from loopback, sends `early`, and waits until the server asks for the address.
async fn proxied(to: SocketAddr, early: &[Bytes]) -> Frames {
    let mut client = frames(TcpStream::connect(to).await.unwrap());
    client.write(Hello::new(7946, 1).encode()).await.unwrap();
    assert_eq!(soon(client.read_hello_or_request()).await.unwrap(), None);
    for packet in early {
        client.write(packet.clone()).await.unwrap();
    }
    client
}

#[tokio::test]
async fn a_client_without_address_frames_is_not_asked_for_one() {
    let a = open();
    let mut old = TcpStream::connect(a.address()).await.unwrap();
    old.write_all(&[PLAIN_HELLO, PACKET].concat()).await.unwrap();
    expect(&mut old, &[&a.plain_hello(), ACK]).await;
    assert_eq!(a.stats().packets_received, 1);
    assert!(a.has_client("127.0.0.1:7946"));
}

#[tokio::test]
async fn a_server_that_does_not_ask_gets_only_the_handshake_and_packets() {
    let a = open();
    let (listener, peer) = bind(settings().address).unwrap();
    a.send(b"packet", peer).unwrap();
    let mut old = soon(listener.accept()).await.unwrap().0;
    expect(&mut old, &[&a.plain_hello(), PACKET]).await;
    old.write_all(&[PLAIN_HELLO, ACK].concat()).await.unwrap();
    a.confirmation_of(peer).await;
    a.send(b"packet", peer).unwrap();
    expect(&mut old, &[PACKET]).await;
}

#[tokio::test]
async fn a_client_on_the_wildcard_address_tells_its_source_and_its_advertised_port() {
    let tcp = Tcp::new(([0, 0, 0, 0], 0).into()).advertised_port(17_946);
    let (a, b) = (Endpoint::open(tcp, Security::Cleartext).unwrap(), open());
    a.deliver_to(&b).await;
    assert!(b.has_client("127.0.0.1:17946"));
}

#[tokio::test]
async fn packets_before_the_address_count_as_from_that_address_up_to_a_limit() {
    let a = open();
    let early = vec![Bytes::from(vec![0; MAX_EARLY_LEN / 4]); 5];
    let mut client = proxied(a.address(), &early).await;
    client.write(encode_address("fd00::7".parse().unwrap())).await.unwrap();
    soon(client.read_hello()).await.unwrap();
    for _ in &early {
        assert_eq!(next(&mut client).await.unwrap(), b"");
    }
    assert_eq!((a.stats().packets_received, a.stats().packets_dropped), (4, 1));
    assert!(a.has_client("[fd00::7]:7946") && !a.has_client("127.0.0.1:7946"));
}

#[tokio::test]
async fn a_client_that_withholds_its_address_is_disconnected() {
    let a = open();
    let mut client = proxied(a.address(), &vec![Bytes::from("packet"); MAX_IN_FLIGHT]).await;
    assert_eq!(next(&mut client).await, None);
    assert_eq!((a.stats().protocol_errors, a.stats().packets_received), (1, 0));
}

#[tokio::test]
async fn the_allow_list_applies_to_the_client_and_not_to_the_proxy() {
    let member = Swim::builder("a").allow(["10.0.0.0/24".parse().unwrap()]);
    let (member, _) = settings().listen(member).unwrap();
    let a = member.advertise("10.0.0.1:7946".parse().unwrap()).start().await.unwrap();
    for (ip, is_allowed) in [("10.0.0.2", true), ("10.0.1.2", false), ("127.0.0.1", false)] {
        let mut client = proxied(a.local_addr(), &[]).await;
        client.write(encode_address(ip.parse().unwrap())).await.unwrap();
        assert_eq!(next(&mut client).await.is_some(), is_allowed, "{ip}");
    }
    let mut old = TcpStream::connect(a.local_addr()).await.unwrap();
    old.write_all(PLAIN_HELLO).await.unwrap();
    assert_eq!(soon(old.read(&mut [0])).await.unwrap_or(0), 0);
}

/// Attack: claiming another address.
#[test]
fn only_a_connection_from_this_host_may_claim_an_address() {
    let is_local = |from: &str, to: &str| is_local(from.parse().unwrap(), to.parse().unwrap());
    assert!(is_local("127.0.0.6", "10.0.0.1") && is_local("10.0.0.1", "10.0.0.1"));
    assert!(is_local("::6", "fd00::1") && is_local("::1", "fd00::1"));
    assert!(!is_local("10.0.0.2", "10.0.0.1") && !is_local("fd00::6", "fd00::1"));
}

/// Has `server` accept a connection as if it came from `source` on another host.
async fn connect_from(server: &Endpoint, source: SocketAddr, hello: Hello) -> Frames {
    let (listener, address) = bind(settings().address).unwrap();
    let mut client = frames(TcpStream::connect(address).await.unwrap());
    let (stream, _) = listener.accept().await.unwrap();
    tokio::spawn(incoming::serve(Arc::clone(&server.shared), stream, source, false));
    client.write(hello.encode()).await.unwrap();
    client
}

#[tokio::test]
async fn each_client_behind_a_masquerading_router_gets_its_replies_on_its_connection() {
    let a = open();
    let mut pods = Vec::new();
    for pod in 1..=2 {
        let source = SocketAddr::from(([10, 0, 0, 9], 40_000 + u16::from(pod)));
        let mut client = connect_from(&a, source, Hello::new(7946, u32::from(pod) << 24)).await;
        assert_eq!(soon(client.read_hello_or_request()).await.unwrap(), None);
        client.write(encode_address([10, 1, 0, pod].into())).await.unwrap();
        soon(client.read_hello()).await.unwrap();
        pods.push((pod, source, client));
    }
    for (pod, source, client) in &mut pods {
        a.send(&[*pod], *source).unwrap();
        assert_eq!(next(client).await.unwrap(), [*pod]);
    }
    assert_eq!(a.stats(), TcpStats::default());
}

#[tokio::test]
async fn a_client_without_nat_is_asked_for_its_address_only_once() {
    let (a, source) = (open(), SocketAddr::from(([10, 0, 0, 9], 40_000)));
    let mut first = connect_from(&a, source, Hello::new(7946, 1)).await;
    assert_eq!(soon(first.read_hello_or_request()).await.unwrap(), None);
    first.write(encode_address(source.ip())).await.unwrap();
    soon(first.read_hello()).await.unwrap();
    assert!(a.shared.with_sockets(|it| it.incoming.reply_queue(source).is_none()).unwrap());
    // The second client cannot take replies.
    for hello in [Hello::new(7946, 1), Hello { port: 7946, instance: 0x6164_6472_0000_0001 }] {
        soon(connect_from(&a, source, hello).await.read_hello()).await.unwrap();
    }
}
