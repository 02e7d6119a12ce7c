use swim_cluster::Cluster;
use swim_tokio::testing::TestNetwork;
use tokio::time::sleep;

use super::*;
use crate::daemon::data_dir::{DataDir, FileKind};

const SETTLE: Duration = Duration::from_secs(60);
/// Longer than tombstones are kept.
const FORGOTTEN: Duration = Duration::from_mins(15);

struct Setup {
    network: TestNetwork,
    observer: Cluster,
    peer: Cluster,
    outages: Outages,
}

impl Setup {
    async fn new() -> Self {
        let network = TestNetwork::new(1);
        let observer = Cluster::builder(network.builder("ui")).start().await.unwrap();
        let peer = Cluster::builder(network.builder("peer").seed("ui")).start().await.unwrap();
        let lost = PersistentMap::load(&DataDir::Disabled, FileKind::Outages).unwrap();
        let outages = Outages::new(Catalog::new(&observer), lost);
        tokio::spawn(outages.clone().track());
        Self { network, observer, peer, outages }
    }

    async fn start_web(&self, name: &str) -> Cluster {
        let builder = Cluster::builder(self.network.builder(name).seed("ui"));
        let host = builder.entry("service/Web/80", "80 tag=blue").start().await.unwrap();
        sleep(SETTLE).await;
        host
    }

    fn lost(&self) -> Vec<(String, LossCause)> {
        let lost = self.outages.lost_instances(Some("WEB")).into_iter();
        let mut lost = Vec::from_iter(lost.map(|(_, it)| (it.name, it.cause)));
        lost.sort_by_key(|(name, _)| name.clone());
        lost
    }
}

fn dead(name: &str) -> (String, LossCause) {
    (name.to_owned(), LossCause::Dead)
}

#[tokio::test(start_paused = true)]
async fn a_service_stays_down_until_a_host_returns_or_all_are_removed() {
    let setup = Setup::new().await;
    let hosts = [setup.start_web("a").await, setup.start_web("b").await];
    for host in &hosts {
        host.shutdown().await;
    }
    sleep(FORGOTTEN).await;
    assert!(setup.observer.member(hosts[0].id()).is_none());
    assert_eq!(setup.lost(), [dead("a"), dead("b")]);

    let returned = setup.start_web("a").await;
    assert_eq!(setup.lost(), []);
    returned.shutdown().await;
    sleep(FORGOTTEN).await;
    assert_eq!(setup.lost(), [dead("a"), dead("b")]);

    for (host, rest) in hosts.iter().zip([vec![dead("b")], vec![]]) {
        setup.peer.force_leave(host.id()).await.unwrap();
        sleep(SETTLE).await;
        assert_eq!(setup.lost(), rest);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_instance_of_a_running_service_counts_while_its_member_is_listed() {
    let setup = Setup::new().await;
    let hosts = [setup.start_web("a").await, setup.start_web("b").await];
    hosts[0].shutdown().await;
    sleep(SETTLE).await;
    assert_eq!(setup.lost(), [dead("a")]);
    sleep(FORGOTTEN).await;
    assert_eq!(setup.lost(), []);
}

#[tokio::test(start_paused = true)]
async fn only_the_leave_of_the_last_instance_is_recorded_until_there_is_another() {
    let setup = Setup::new().await;
    let hosts = [setup.start_web("a").await, setup.start_web("b").await];
    for (host, expected) in hosts.iter().zip([vec![], vec![("b".to_owned(), LossCause::Left)]]) {
        host.leave().await.unwrap();
        sleep(FORGOTTEN).await;
        assert_eq!(setup.lost(), expected);
    }
    setup.start_web("c").await.entries().remove("service/Web/80").await.unwrap();
    sleep(SETTLE).await;
    assert_eq!(setup.lost(), []);
}

#[tokio::test(start_paused = true)]
async fn records_end_after_a_day_or_when_newer_ones_need_their_space() {
    let Setup { outages, .. } = &Setup::new().await;
    let address = "10.0.0.1:80".parse().unwrap();
    let (service, id, tags, meta) = ("web".into(), "web:80".into(), Vec::new(), BTreeMap::new());
    let instances = vec![LostInstance { service, id, address, tags, meta }];
    for hours in [1, 2, 23, 25] {
        let since_unix_ms = now_unix_ms() - duration_to_ms(Duration::from_hours(hours));
        let (name, instances) = (hours.to_string(), instances.clone());
        let member =
            LostMember { name, cause: LossCause::Dead, since_unix_ms, instances, len: MAX_LEN / 2 };
        lock(&outages.0).lost.insert(NodeId::new(hours).to_string(), member);
    }
    let names = || Vec::from_iter(outages.lost_instances(None).into_iter().map(|(_, it)| it.name));
    assert_eq!(names().len(), 3);
    lock(&outages.0).drop_oldest();
    assert_eq!(names(), ["1", "2"]);
}
