//! Services among members of which one offers more than it should.

use std::collections::BTreeSet;

use swim_tokio::{NodeId, Options, ServiceEntry, Swim, TagsBuf};

use crate::common::{Peer, ends, eventually, options};

async fn start(name: &str, id: NodeId) -> Peer {
    let tags: TagsBuf = TagsBuf::new(name).unwrap();
    let metadata = tags.as_bytes().to_vec();
    let offered_by = vec!["db=db-*".parse().unwrap()];
    Peer::start(Options { id: Some(id), metadata, offered_by, ..options(name) }).await
}

async fn offer(swim: &Swim, service: &str, ports: impl IntoIterator<Item = u16>) {
    let entries = ports.into_iter().map(ServiceEntry::new);
    let entries = entries.map(|entry| (entry.key(service), Some(entry.to_string())));
    swim.entries().update(entries).await.unwrap();
}

#[tokio::test]
async fn a_member_has_one_share_and_a_limited_number_of_instances() {
    let honest = Peer::named("honest").await;
    let greedy = Peer::named("greedy").await;
    let client = Peer::named("client").await;
    offer(&honest.swim, "web", [80]).await;
    offer(&greedy.swim, "web", 1_000..1_300).await;
    offer(&greedy.swim, "WEB", 2_000..2_300).await;
    greedy.join(&honest).await;
    client.join(&honest).await;
    eventually("all are there", || client.swim.diagnostics().service_entry_count() == 601).await;
    let web = client.swim.service("Web").with_suspected();
    assert_eq!(web.list().len(), 1 + ServiceEntry::INSTANCES_MAX);
    assert_eq!(
        client.swim.services().with_suspected().list().len(),
        1 + ServiceEntry::INSTANCES_MAX
    );
    // On a busy machine, one of the two can seem farther or be suspected for a while.
    eventually("each is first in half of the lists", || {
        let firsts = (0..100).map(|_| web.first().unwrap().port());
        (35..=65).contains(&firsts.filter(|port| *port == 80).count())
    })
    .await;
}

#[tokio::test]
async fn a_member_that_exceeds_the_budget_of_the_catalog_displaces_no_other() {
    let honest = Peer::named("honest").await;
    let greedy = Peer::named("greedy").await;
    offer(&honest.swim, "web", [80]).await;
    let keys = Vec::from_iter((0..6_000).map(|number| format!("service/s{number}/80")));
    greedy.swim.entries().update(keys.iter().map(|key| (key, Some("80")))).await.unwrap();
    greedy.join(&honest).await;
    let entry_count = || honest.swim.diagnostics().service_entry_count();
    eventually("all are there", || entry_count() == 6_001).await;
    let all = honest.swim.services().with_failing();
    assert!((5_000..5_200).contains(&all.len()), "{}", all.len());
    assert_eq!(honest.swim.service("web").len(), 1);

    // Entries that were left out are listed as soon as they fit.
    let removals = keys[..2_000].iter().map(|key| (key, None::<&str>));
    greedy.swim.entries().update(removals).await.unwrap();
    eventually("the rest is listed", || entry_count() == 4_001 && all.len() == 4_001).await;
}

#[tokio::test]
async fn a_service_with_a_rule_has_only_the_instances_of_the_named_members() {
    let db = start("db-1", NodeId::from_name("db-1")).await;
    let web = start("web-7", NodeId::from_name("web-7")).await;
    let liar = start("db-2", NodeId::new(5)).await;
    offer(&db.swim, "db", [1]).await;
    offer(&web.swim, "DB", [2]).await;
    offer(&web.swim, "web", [3]).await;
    offer(&liar.swim, "db", [4]).await;
    web.join(&db).await;
    liar.join(&db).await;
    eventually("all are there", || db.swim.diagnostics().service_entry_count() == 4).await;
    let instances = db.swim.services().with_failing().list();
    assert_eq!(instances.iter().map(|it| it.address.port()).collect::<Vec<_>>(), [1, 3]);
}

#[tokio::test]
async fn the_reports_of_a_watch_add_up_to_the_instances_that_work() {
    let client = Peer::named("client").await;
    let server = Peer::named("server").await;
    server.join(&client).await;
    let mut web = client.swim.service("web");
    let mut told = BTreeSet::new();
    let mut expect = async |ports: &[u16]| {
        while !told.iter().eq(ports) {
            let changes = ends("a change", web.changed()).await.unwrap();
            assert!(changes.removed.iter().all(|it| told.remove(&it.address.port())));
            assert!(changes.added.iter().all(|it| told.insert(it.address.port())));
        }
    };
    offer(&server.swim, "web", [1, 2]).await;
    offer(&server.swim, "db", [3]).await;
    expect(&[1, 2]).await;
    server.swim.entries().set("service/web/1", "1 failing=timed out").await.unwrap();
    expect(&[2]).await;
    server.swim.entries().set("service/web/2", "no place").await.unwrap();
    expect(&[]).await;
    offer(&server.swim, "web", [1]).await;
    expect(&[1]).await;
    server.swim.leave().await.unwrap();
    expect(&[]).await;
}
