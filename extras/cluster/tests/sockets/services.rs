//! Tests of the service catalog, including members that register more services than they should.

use std::collections::BTreeSet;
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::services::{Catalog, RegisterError, ServiceEntry, ServiceWatch};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, NodeId};
use tokio::time;

/// Starts a member called `name` and, unless it is the seed itself, joins the member called `seed`.
async fn start(network: &TestNetwork, name: &str, seed: &str) -> Cluster {
    Cluster::builder(network.builder(name).seed(seed)).start().await.unwrap()
}

/// Waits until the entries of all members have propagated.
async fn settle() {
    time::sleep(Duration::from_secs(10)).await;
}

async fn register(swim: &Cluster, service: &str, ports: impl IntoIterator<Item = u16>) {
    let entries = ports.into_iter().map(ServiceEntry::new);
    let entries = entries.map(|entry| (entry.key(service), Some(entry.to_string())));
    swim.entries().update(entries).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_registered_service_is_listed_while_its_member_is_healthy() {
    let network = TestNetwork::new(1);
    let client = Catalog::new(&start(&network, "client", "client").await);
    let server = Catalog::new(&start(&network, "server", "client").await);
    let _observer = start(&network, "observer", "client").await;
    let (web, entry) = (client.service("web"), ServiceEntry::new(8080));
    assert!(server.register("my/web", &entry).await.is_err());
    server.register("Web", &entry).await.unwrap();
    settle().await;
    assert_eq!(web.addresses(), [(network.address("server").ip(), 8080).into()]);

    network.partition(["server"]);
    web.wait_for(|instances| instances.is_empty()).await.unwrap();
    assert_eq!(web.clone().with_suspected().addresses().len(), 1, "it is only suspected");
    network.heal();
    web.wait_for(|instances| instances.len() == 1).await.unwrap();

    server.deregister("web", &entry).await.unwrap();
    settle().await;
    assert_eq!(web.with_failing().first(), None);
}

/// Attack: registering another member's service at addresses of its choice. At most 256 of a
/// member's instances count per service name.
#[tokio::test(start_paused = true)]
async fn a_member_has_one_share_and_a_limited_number_of_instances() {
    let network = TestNetwork::new(2);
    let honest = start(&network, "honest", "honest").await;
    let greedy = start(&network, "greedy", "honest").await;
    let client = Catalog::new(&start(&network, "client", "honest").await);
    register(&honest, "web", [80]).await;
    register(&greedy, "web", 1_000..1_300).await;
    register(&greedy, "WEB", 2_000..2_300).await;
    settle().await;
    assert_eq!(client.entry_count(), 601);
    let web = client.service("Web");
    assert_eq!(web.len(), 1 + ServiceEntry::MAX_INSTANCES);
    assert_eq!(client.services().len(), 1 + ServiceEntry::MAX_INSTANCES);
    let firsts = (0..100).map(|_| web.first().unwrap().port());
    let honest_firsts = firsts.filter(|port| *port == 80).count();
    assert!((35..=65).contains(&honest_firsts), "{honest_firsts}");
}

/// Attack: publishing very many or very large entries. The memory budgets evict the largest
/// publisher first. DNS queries wait while the list of all services is rebuilt.
#[tokio::test(start_paused = true)]
async fn a_member_that_exceeds_the_budget_of_the_catalog_displaces_no_other() {
    let network = TestNetwork::new(3);
    let honest = start(&network, "honest", "honest").await;
    let greedy = start(&network, "greedy", "honest").await;
    register(&honest, "web", [80]).await;
    // A space takes one byte in the per-node state, but counts as a field in the catalog. The
    // filler thus counts as 23 MB, and each instance as 10 KB.
    greedy.entries().set("service/filler/1", " ".repeat(140_000)).await.unwrap();
    let value = format!("80{}", " tag=a".repeat(46));
    let keys = Vec::from_iter((0..2_000).map(|number| format!("service/s{number}/80")));
    let catalog = Catalog::new(&honest);
    for half in keys.chunks(1_000).rev() {
        greedy.entries().update(half.iter().map(|key| (key, Some(&value)))).await.unwrap();
        settle().await;
        assert_eq!(catalog.service("web").len(), 1);
    }
    assert_eq!(catalog.entry_count(), 2_002);
    let all = catalog.services().with_failing();
    assert!((1_900..2_000).contains(&all.len()), "{}", all.len());

    // A catalog that has not seen the entries arrive omits the same ones.
    let keys_of =
        |watch: &ServiceWatch| Vec::from_iter(watch.list().iter().map(|it| it.key.clone()));
    assert!(keys_of(&all) == keys_of(&Catalog::new(&greedy).services().with_failing()));

    // Entries that were omitted are listed as soon as they fit.
    let removals = keys[..1_000].iter().map(|key| (key, None::<&str>));
    greedy.entries().update(removals).await.unwrap();
    settle().await;
    assert_eq!((catalog.entry_count(), all.len()), (1_002, 1_001));
}

#[tokio::test(start_paused = true)]
async fn within_the_total_other_callers_and_members_displace_no_accepted_registration() {
    let network = TestNetwork::new(3);
    let (one, other) = (start(&network, "a", "a").await, start(&network, "b", "a").await);
    let mut accepted = 0;
    for member in [&one, &other] {
        member.entries().set("service/filler/1", " ".repeat(206_000)).await.unwrap();
        let register =
            async |port| Catalog::new(member).register("web", &ServiceEntry::new(port)).await;
        let results = futures_util::future::join_all((1..=200).map(register)).await;
        assert!(matches!(results.last(), Some(Err(RegisterError::OverBudget))));
        accepted += results.iter().flatten().count();
        settle().await;
    }
    assert!(accepted > 100);
    for member in [&one, &other] {
        assert_eq!(Catalog::new(member).service("web").len(), accepted);
    }
    other.leave().await.unwrap();
    settle().await;
    assert_eq!(Catalog::new(&one).service("web").len(), accepted / 2);
}

#[tokio::test(start_paused = true)]
async fn a_service_with_a_rule_has_only_the_instances_of_the_named_members() {
    let network = TestNetwork::new(4);
    let db = start(&network, "db-1", "db-1").await;
    let web = start(&network, "web-7", "db-1").await;
    let liar = network.builder("db-2").id(NodeId::new(5));
    let liar = Cluster::builder(liar.seed("db-1")).start().await.unwrap();
    register(&db, "db", [1]).await;
    register(&web, "DB", [2]).await;
    register(&web, "web", [3]).await;
    register(&liar, "db", [4]).await;
    settle().await;
    let catalog = Catalog::with_rules(&db, vec!["db=db-*".parse().unwrap()]);
    assert_eq!(catalog.entry_count(), 4);
    let instances = catalog.services().with_failing().list();
    assert_eq!(instances.iter().map(|it| it.address.port()).collect::<Vec<_>>(), [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn the_changes_reported_by_a_watch_add_up_to_the_healthy_instances() {
    let network = TestNetwork::new(5);
    let client = Catalog::new(&start(&network, "client", "client").await);
    let server = start(&network, "server", "client").await;
    let mut web = client.service("web");
    let mut told = BTreeSet::new();
    let mut expect = async |ports: &[u16]| {
        while !told.iter().eq(ports) {
            let changes =
                time::timeout(Duration::from_secs(60), web.changed()).await.unwrap().unwrap();
            assert!(changes.removed.iter().all(|it| told.remove(&it.address.port())));
            assert!(changes.added.iter().all(|it| told.insert(it.address.port())));
        }
    };
    register(&server, "web", [1, 2]).await;
    register(&server, "db", [3]).await;
    expect(&[1, 2]).await;
    server.entries().set("service/web/1", "1 failing=timed out").await.unwrap();
    expect(&[2]).await;
    server.entries().set("service/web/2", "no place").await.unwrap();
    expect(&[]).await;
    register(&server, "web", [1]).await;
    expect(&[1]).await;
    server.leave().await.unwrap();
    expect(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn equal_seeds_give_the_same_order_of_addresses() {
    let mut runs = Vec::new();
    for _ in 0..2 {
        let network = TestNetwork::new(5);
        let server = start(&network, "server", "server").await;
        register(&server, "web", 80..90).await;
        settle().await;
        let web = Catalog::new(&server).service("web");
        runs.push(Vec::from_iter((0..20).map(|_| web.first().unwrap())));
    }
    assert_eq!(runs[0], runs[1]);
    assert!(runs[0].iter().any(|first| *first != runs[0][0]), "each call shuffles anew");
}

#[tokio::test(start_paused = true)]
async fn a_flapping_member_leaves_all_lists_that_are_long_enough_until_it_has_recovered() {
    let network = TestNetwork::new(3);
    let client = start(&network, "client", "client").await;
    let mut servers = Vec::new();
    for name in ["a", "b", "c", "flapping"] {
        let server = start(&network, name, "client").await;
        register(&server, "web", [80]).await;
        servers.push(server);
    }
    register(&servers[3], "db", [5432]).await;
    let catalog = Catalog::new(&client);
    let (members, entries) = (client.watch(|_| true), client.entries().watch("service/web"));
    let lengths = || {
        [members.len(), entries.len(), catalog.service("web").len(), catalog.service("db").len()]
    };
    settle().await;
    assert_eq!(lengths(), [5, 4, 4, 1]);

    for _ in 0..3 {
        network.partition(["flapping"]);
        time::sleep(Duration::from_secs(6)).await;
        network.heal();
        settle().await;
    }
    assert_eq!(lengths(), [4, 3, 3, 1]);
    let member = client.member(servers[3].id()).unwrap();
    assert!(member.flapping);
    assert_eq!(client.nearest(9, |_| true).await.unwrap().len(), 3);

    servers[0].leave().await.unwrap();
    settle().await;
    assert_eq!(lengths(), [3, 2, 2, 1]);

    // The service is short of capacity now.
    servers[1].leave().await.unwrap();
    settle().await;
    assert_eq!(lengths(), [2, 2, 2, 1]);
    time::sleep(Duration::from_secs(60)).await;
    assert_eq!(lengths(), [3, 2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn heavy_loss_removes_a_quarter_of_the_addresses_of_a_service() {
    let network = TestNetwork::new(2);
    let mut servers = Vec::new();
    for number in 0..8 {
        let server = start(&network, &format!("web-{number}"), "web-0").await;
        register(&server, "web", [80]).await;
        servers.push(server);
    }
    settle().await;
    let count_flapping = || servers[0].members().iter().filter(|member| member.flapping).count();
    // Which members are still flapping after a burst of loss is a matter of chance.
    for _ in (0..10).take_while(|_| count_flapping() <= 2) {
        network.set_loss(0.5);
        for _ in (0..600).take_while(|_| count_flapping() < 4) {
            time::sleep(Duration::from_secs(1)).await;
        }
        network.set_loss(0.0);
        settle().await;
    }
    let flapping = count_flapping();
    assert!(flapping > 2, "only {flapping} are flapping, which is within the cap");
    let web = Catalog::new(&servers[0]).service("web");
    assert_eq!((web.len(), web.addresses().len()), (6, 6));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_measures_the_instances_long_before_they_are_probed() {
    let network = TestNetwork::new(1);
    let config = Config::lan().with_probe_interval(Duration::from_secs(3_600));
    let client = Cluster::builder(network.builder("client").config(config)).start().await.unwrap();
    let web = Catalog::new(&client).service("web");
    for (name, delay) in [("far", 80), ("near", 1)] {
        let delay = Duration::from_millis(delay);
        network.set_delay(delay..=delay);
        let server = start(&network, name, "client").await;
        register(&server, "web", [80]).await;
        settle().await;
        assert_eq!(client.member(server.id()).unwrap().rtt, None);
        web.first().unwrap();
        time::sleep(Duration::from_secs(2)).await;
    }
    assert!((0..20).all(|_| web.first().unwrap().ip() == network.address("near").ip()));
}

#[tokio::test(start_paused = true)]
async fn the_measurements_end_with_the_member_and_do_not_keep_it_running() {
    let swim = start(&TestNetwork::new(1), "a", "a").await;
    Catalog::new(&swim).measure_rtts([NodeId::new(7)]);
    swim.leave().await.unwrap();
    drop(swim);
    settle().await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}
