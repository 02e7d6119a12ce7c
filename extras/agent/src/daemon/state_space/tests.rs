use fastrand::Rng;
use swim_cluster::Cluster;
use swim_cluster::services::CheckResult;

use super::*;

async fn start() -> (Cluster, StateSpace) {
    let swim = crate::start_test_member().await;
    (swim.clone(), StateSpace::new(Catalog::new(&swim)))
}

fn healthy(padding: usize) -> ServiceEntry {
    let mut entry = ServiceEntry::new(80);
    entry.tags.push("x".repeat(padding));
    entry.checks = vec![CheckResult::new("a", CheckStatus::Passing); 2];
    entry
}

fn with_random_status(mut entry: ServiceEntry, rng: &mut Rng) -> ServiceEntry {
    let text = "why ".repeat(rng.usize(..200));
    let status = rng.choice([CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical]);
    for check in &mut entry.checks {
        (check.status, check.output) = (status.unwrap(), text.clone());
    }
    entry.in_maintenance = rng.u8(..4) == 0;
    entry.on_probation = !entry.in_maintenance && rng.u8(..4) == 0;
    let is_failing = status == Some(CheckStatus::Critical);
    entry.failing = (is_failing || entry.in_maintenance || entry.on_probation).then_some(text);
    entry
}

fn status_of(entry: &ServiceEntry) -> impl PartialEq + std::fmt::Debug + use<> {
    let checks = Vec::from_iter(entry.checks.iter().map(|it| it.status));
    (entry.failing.is_some(), entry.in_maintenance, entry.on_probation, checks)
}

fn published(swim: &Cluster, key: &str) -> Option<ServiceEntry> {
    let value = swim.entries().get(swim.id(), key)?;
    Some(str::from_utf8(&value).unwrap().parse().unwrap())
}

fn instances<'a>(all: impl IntoIterator<Item = (&'a String, &'a ServiceEntry)>) -> EntryChanges {
    all.into_iter().map(|(key, it)| (key.clone(), Some(StateEntry::instance(it.clone())))).collect()
}

#[tokio::test]
async fn every_accepted_instance_reports_every_status_and_starts_again_with_it() {
    let mut rng = Rng::with_seed(1);
    let (swim, space) = start().await;
    let (mut accepted, mut plain) = (BTreeMap::new(), BTreeMap::new());
    let mut refusals = 0;
    for _ in 0..3_000 {
        let (key, len) = (format!("service/s{}/80", rng.u8(..200)), rng.usize(..14_000));
        let is_refused = match (rng.u8(..10), accepted.get(&key)) {
            (0, _) => {
                let key = rng.u8(..20).to_string();
                let change = [(key.clone(), Some(StateEntry::plain(vec![0; len])))];
                space.update(change.into()).await.map(|()| plain.insert(key, len)).is_err()
            }
            (1..4, _) | (_, None) => {
                let entry = healthy(len);
                let added = space.update(instances([(&key, &entry)])).await;
                added.map(|()| accepted.insert(key, entry)).is_err()
            }
            (_, Some(entry)) => {
                let entry = with_random_status(entry.clone(), &mut rng);
                space.update(instances([(&key, &entry)])).await.unwrap();
                assert_eq!(status_of(&published(&swim, &key).unwrap()), status_of(&entry));
                accepted.insert(key, entry);
                false
            }
        };
        refusals += usize::from(is_refused);
    }
    assert!(refusals > 100, "the state is full most of the time: {refusals}");
    let (restarted, next_space) = start().await;
    let mut entries = instances(&accepted);
    entries
        .extend(plain.into_iter().map(|(key, len)| (key, Some(StateEntry::plain(vec![0; len])))));
    next_space.start(entries).await.unwrap();
    for (key, entry) in &accepted {
        for member in [&swim, &restarted] {
            assert_eq!(status_of(&published(member, key).unwrap()), status_of(entry), "{key}");
        }
    }
}

#[tokio::test]
async fn a_text_is_published_while_there_is_room_and_gives_way_to_an_entry() {
    let (swim, space) = start().await;
    let (key, mut entry) = ("service/web/80".to_owned(), healthy(1));
    entry.failing = Some("x".repeat(200));
    space.update(instances([(&key, &entry)])).await.unwrap();
    assert_eq!(published(&swim, &key), Some(entry));
    let filler = StateEntry::plain(vec![0; MAX_LEN - 150]);
    space.update([("filler".to_owned(), Some(filler))].into()).await.unwrap();
    assert_eq!(published(&swim, &key).unwrap().failing.as_deref(), Some("unhealthy"));
}

#[tokio::test]
async fn a_saved_instance_without_room_for_its_status_is_never_listed_as_healthy_by_mistake() {
    let (swim, space) = start().await;
    let (key, passing) = ("service/web/80".to_owned(), healthy(1));
    let mut failing = passing.clone();
    failing.failing = Some("timed out".into());
    let rest = MAX_LEN - entry_len(&key, passing.to_string().len()) - entry_len("filler", 0);
    let mut entries = instances([(&key, &failing)]);
    entries.insert("filler".to_owned(), Some(StateEntry::plain(vec![0; rest])));
    space.start(entries).await.unwrap();
    assert_eq!(published(&swim, &key), None);
    for (entry, expected) in [(&passing, Some(passing.clone())), (&failing, None)] {
        space.update(instances([(&key, entry)])).await.unwrap();
        assert_eq!(published(&swim, &key), expected);
    }
    space.update([("filler".to_owned(), None)].into()).await.unwrap();
    space.update(instances([(&key, &failing)])).await.unwrap();
    assert_eq!(published(&swim, &key), Some(failing));
}

#[tokio::test]
async fn texts_displace_no_instance_from_the_catalog() {
    let (swim, space) = start().await;
    let keys = Vec::from_iter((0..3_000).map(|number| format!("service/s{number}/80")));
    let mut entry = ServiceEntry::new(80);
    // A space takes one byte in the state, but counts as a field in the catalog.
    entry.failing = Some(" ".repeat(200));
    space.start(instances(keys.iter().map(|key| (key, &entry)))).await.unwrap();
    assert_eq!(space.catalog().instances_of(swim.id()).len(), keys.len());
}
