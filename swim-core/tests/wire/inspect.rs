//! The public decoder, on the packets of running nodes and on the vectors of the specification.

use std::net::SocketAddr;

use swim_protocol::encryption::{EncryptionMode, Key, KeyRing, NonceParams};
use swim_protocol::error::PacketError;
use swim_protocol::storage::Growable;
use swim_protocol::unstable::inspect::{decode, decode_with_keys};
use swim_protocol::{Config, Identity, Instant, Node, NodeId, TagsBuf};

use super::specification::vectors;
use super::vectors::{v4, v6};

#[test]
fn a_join_request_shows_its_sender_with_name_and_tags() {
    let datagram = join_request(None);
    let text = decode::<SocketAddr>(&datagram).unwrap().to_string();
    let [header, join, alive, padding] = text.lines().collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    assert!(header.starts_with(&format!("from={} incarnation=7.", NodeId::from_name("db-1"))));
    assert!(join.starts_with("  Join seq="), "{join}");
    let record = format!(
        r#"address={} level=1 capabilities=00 pause_tolerance=5s name="db-1" "role"="db""#,
        v4()
    );
    assert!(alive.starts_with("  Alive id=") && alive.ends_with(&record), "{alive}");
    assert!(padding.starts_with("  Padding len="), "{padding}");
}

#[test]
fn an_encrypted_packet_shows_its_frames_only_with_the_key() {
    let mut datagram = join_request(Some(keys(1)));
    let closed = decode::<SocketAddr>(&datagram).unwrap();
    assert_eq!((closed.sender(), closed.frames().count()), (NodeId::from_name("db-1"), 0));
    assert!(closed.to_string().ends_with("(encrypted)"));

    let open = decode_with_keys::<SocketAddr>(&mut datagram, &keys(1)).unwrap();
    assert_eq!(open.key_id(), Some(keys(1).primary_id()));
    assert!(open.to_string().contains(r#"name="db-1""#));
    assert!(decode_with_keys::<SocketAddr>(&mut join_request(None), &keys(1)).is_ok());
}

#[test]
fn a_wrong_key_or_a_damaged_packet_is_an_error_that_changes_no_byte() {
    let mut datagram = join_request(Some(keys(1)));
    let error = decode_with_keys::<SocketAddr>(&mut datagram, &keys(2)).unwrap_err();
    assert_eq!(error, PacketError::UnknownKey(keys(1).primary_id()));

    datagram[70] ^= 1;
    let damaged = datagram.clone();
    let error = decode_with_keys::<SocketAddr>(&mut datagram, &keys(1)).unwrap_err();
    assert_eq!((error, datagram), (PacketError::Forged, damaged));
}

#[test]
fn every_frame_of_the_test_vectors_has_a_name() {
    let vectors = vectors("packets");
    assert!(vectors.len() > 20);
    for (name, bytes) in vectors {
        let text = match name.starts_with("radio") {
            true => decode::<u16>(&bytes).map(|it| it.to_string()),
            false => decode::<SocketAddr>(&bytes).map(|it| it.to_string()),
        };
        assert!(text.as_ref().is_ok_and(|it| !it.contains("Unknown")), "{name}: {text:?}");
    }
}

fn keys(byte: u8) -> KeyRing {
    KeyRing::new(Key::new([byte; 32]))
}

fn join_request(keys: Option<KeyRing>) -> Vec<u8> {
    let now = Instant::ZERO;
    let tags = TagsBuf::<32>::new("db-1").and_then(|it| it.with("role", "db")).unwrap();
    let identity = Identity::new(NodeId::from_name("db-1"), v4()).with_metadata(tags.as_bytes());
    let mut node =
        Node::new(identity.with_epoch(7), Config::lan(), Growable::default(), 1, now).unwrap();
    if let Some(keys) = keys {
        let nonces = NonceParams { salt: 1, seconds: 0 };
        node.set_keys(keys, EncryptionMode::Require, nonces, now).unwrap();
    }
    node.add_seed(v6(), now).unwrap();
    node.handle_timeout(now);
    let mut buffer = [0; 1_400];
    let transmit = node.poll_transmit(now, &mut buffer).unwrap();
    buffer[..transmit.len].to_vec()
}
