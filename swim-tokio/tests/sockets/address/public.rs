//! A member that accepts cleartext keeps away from public addresses by default. These members are
//! bound to loopback, so no packet leaves the host.

use std::future::ready;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use swim_tokio::encryption::{EncryptionMode, Key, KeyRing, SetKeysError};
use swim_tokio::error::{CallError, SeedErrorKind, SetAddressError, StartError};
use swim_tokio::net::{Inbox, Resolver, Transport};
use swim_tokio::{Builder, Update};

use crate::common::{Failure, Peer, builder, completes, join};

const PUBLIC: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(11, 0, 0, 1), 7_946));

fn keys() -> KeyRing {
    KeyRing::new(Key::new([1; 32]))
}

fn public_member() -> Builder {
    builder("public").advertise(PUBLIC)
}

fn resolver(addresses: Vec<SocketAddr>) -> Resolver {
    Resolver::new(move |_, _| ready(Ok(addresses.clone())))
}

#[tokio::test]
async fn a_member_at_a_public_address_does_not_start_while_it_accepts_cleartext() {
    let migrating = |mode| public_member().keys_with_mode(keys(), mode);
    for member in
        [public_member(), migrating(EncryptionMode::Accept), migrating(EncryptionMode::Send)]
    {
        let error = member.build().await.unwrap_err();
        let StartError::Advertise(reason) = error else { panic!("{error}") };
        assert_eq!(reason, SetAddressError::PublicAddress(PUBLIC));
        assert!(error.to_string().contains("require encryption with a key"), "{error}");
    }
}

#[tokio::test]
async fn a_key_an_allow_list_or_a_custom_transport_lifts_the_restriction() {
    for member in [
        public_member().keys(keys()),
        public_member().allow(["0.0.0.0/0".parse().unwrap()]),
        public_member().transport(Transport::new(Inbox::new(), |_, _| Ok(()))),
    ] {
        let _ = member.seed(SocketAddr::new(PUBLIC.ip(), 1)).build().await.unwrap();
    }
}

#[tokio::test]
async fn a_transport_over_ip_is_restricted_until_encryption_is_required() {
    let inbox = Inbox::new();
    let transport = Transport::new(inbox.clone(), |_, _| Ok(())).over_ip();
    let member = builder("a").transport(transport).keys_with_mode(keys(), EncryptionMode::Send);
    let swim = member.bind("10.0.0.1:7946").start().await.unwrap();
    assert!(inbox.allows(swim.local_addr()));
    assert!(!inbox.allows(PUBLIC));
    swim.set_keys(keys(), EncryptionMode::Require).await.unwrap();
    assert!(inbox.allows(PUBLIC));
}

#[tokio::test]
async fn a_public_ip_address_as_a_seed_fails_the_start() {
    let error = builder("a").seed(PUBLIC).build().await.unwrap_err();
    let StartError::Seed { source, .. } = error else { panic!("{error}") };
    assert_eq!(Failure::from(source), public_seed());
}

#[tokio::test]
async fn the_public_addresses_of_a_seed_name_are_skipped() {
    let seed = Peer::named("seed").await;
    let peer = Peer::start(builder("a").resolver(resolver(vec![PUBLIC, seed.addr()]))).await;
    assert_eq!(join(&peer.swim, ["seeds"]).await[0].1, Ok(seed.id()));
    assert_eq!(peer.swim.seeds()[0].addresses, [seed.addr()]);
}

#[tokio::test(start_paused = true)]
async fn each_reason_to_skip_some_addresses_of_a_seed_is_reported_once() {
    let [loopback, v6] = ["[::1]:7", "[fd00::1]:7"].map(|text| text.parse().unwrap());
    let records = vec![PUBLIC, loopback, v6, crate::common::member_address()];
    let peer = Peer::start(builder("a").resolver(resolver(records)).seed("seeds")).await;
    let mut events = peer.swim.events();
    let mut skipped = Vec::new();
    while let Ok(Some(update)) = tokio::time::timeout(crate::common::DEADLINE, events.next()).await
    {
        if let Update::SeedAddressSkipped { address, .. } = update {
            skipped.push((address, update.to_string().contains("require encryption")));
        }
    }
    assert_eq!(skipped, [(PUBLIC, true), (v6, false)]);
}

#[tokio::test]
async fn a_seed_name_with_only_public_addresses_is_reported() {
    let peer = Peer::start(builder("a").resolver(resolver(vec![PUBLIC]))).await;
    let mut events = peer.swim.events();
    assert_eq!(join(&peer.swim, ["seeds"]).await[0].1, Err(public_seed()));
    let reason = peer.swim.seeds()[0].last_error.clone().unwrap();
    assert_eq!(Failure::from(reason.clone()), public_seed());
    let skipped = Update::SeedUnreachable { seed: "seeds".into(), reason };
    assert_eq!(completes("the report", events.next()).await, Some(skipped));
}

#[tokio::test]
async fn the_restriction_follows_the_encryption_mode() {
    let peer = Peer::named("a").await;
    for mode in [EncryptionMode::Send, EncryptionMode::Require, EncryptionMode::Accept] {
        peer.swim.set_keys(keys(), mode).await.unwrap();
        let is_allowed = peer.swim.add_seeds([PUBLIC]).await.unwrap().is_empty();
        assert_eq!(is_allowed, mode == EncryptionMode::Require, "{mode:?}");
    }
}

#[tokio::test]
async fn a_member_at_a_public_address_cannot_start_accepting_cleartext() {
    let peer = Peer::start(public_member().keys(keys())).await;
    let refused = CallError::Failed(SetKeysError::PublicAddress { advertised: PUBLIC });
    assert_eq!(peer.swim.set_keys(keys(), EncryptionMode::Send).await, Err(refused));
    assert_eq!(peer.swim.set_keys(keys(), EncryptionMode::Require).await, Ok(()));
}

fn public_seed() -> Failure {
    let message = "its address is public, and cleartext is accepted; require encryption with a \
                   key, or list the allowed networks explicitly";
    Failure::new(SeedErrorKind::NotAllowed, message)
}
