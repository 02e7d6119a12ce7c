use std::io::ErrorKind;
use std::net::TcpListener;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use swim_cluster::services::CheckStatus;

use super::super::DataDir;
use super::super::definition::{Check, CheckKind};
use super::super::tests::load;
use swim_tokio::TagsBuf;

use super::*;
use crate::daemon::{Configured, SavedData};

fn parse_all(texts: impl Iterator<Item = String>) -> Vec<ServiceDefinition> {
    texts.map(|text| text.parse().unwrap()).collect()
}

#[tokio::test]
async fn a_request_that_is_too_large_runs_no_check_unless_its_removals_make_room() {
    let swim = crate::start_test_member().await;
    let services = load(&swim, &[]).await;
    let padding = "x".repeat(200);
    let large = |name: &str| {
        parse_all((1..=10).map(|port| format!("{name}:{port} no-check tag={padding}")))
    };
    assert!(services.remove_and_add(NO_SERVICES, large("old")).await.is_ok());
    let filler = StateEntry::plain(vec![0; (1 << 20) - 4_000]);
    services.0.space.update([("filler".to_owned(), Some(filler))].into()).await.unwrap();

    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    program.set_nonblocking(true).unwrap();
    let mut added = large("new");
    added.push(format!("web:{}", program.local_addr().unwrap().port()).parse().unwrap());
    let refused = services.remove_and_add(NO_SERVICES, added.clone()).await;
    assert!(matches!(refused, Err(ChangeError::Rejected(it)) if it.contains("would grow")));
    assert_eq!(program.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    assert!(services.remove_and_add(ServiceSelector::Named(&["old".into()]), added).await.is_ok());
    assert!(program.accept().is_ok());
}

/// Starts an agent whose share of the catalog has room for a few hundred plain instances.
async fn nearly_full() -> LocalServices {
    let swim = crate::start_test_member().await;
    // A space takes one byte in the per-node state, but counts as a field in the catalog.
    swim.entries().set("service/filler/1", " ".repeat(200_000)).await.unwrap();
    load(&swim, &[]).await
}

fn numbered(numbers: Range<usize>) -> Vec<ServiceDefinition> {
    parse_all(numbers.map(|number| format!("s{number}:80 no-check")))
}

#[tokio::test]
async fn services_that_the_catalog_would_ignore_are_refused() {
    let services = nearly_full().await;
    let refused = services.remove_and_add(NO_SERVICES, numbered(0..1_000)).await;
    assert!(matches!(refused, Err(ChangeError::Rejected(it)) if it.contains("no room")));
    assert!(services.reload(&[], &numbered(0..1_000)).await.unwrap_err().contains("no room"));

    let mut count = 500;
    assert!(services.remove_and_add(NO_SERVICES, numbered(0..count)).await.is_ok());
    while services.remove_and_add(NO_SERVICES, numbered(count..count + 1)).await.is_ok() {
        count += 1;
        assert!(count < 1_000);
    }
    assert_eq!(services.0.catalog.services().len(), count);
    // Replacing a service takes no more room.
    let removed = ServiceSelector::Named(&["s0".into()]);
    assert!(services.remove_and_add(removed, numbered(count..count + 1)).await.is_ok());

    // A full agent can still drain its services.
    let names = Vec::from_iter((1..=count).map(|number| format!("s{number}")));
    assert!(services.enable_maintenance(ServiceSelector::Named(&names), "upgrade").await.is_ok());
    assert_eq!(services.0.catalog.services().with_failing().len(), count);
}

#[tokio::test]
async fn a_start_is_refused_if_the_configured_services_do_not_fit_beside_the_saved_ones() {
    let services = nearly_full().await;
    let (tags, configured) = (&TagsBuf::new("a").unwrap(), numbered(0..400));
    let configured = Configured { tags, state: &[], services: &configured, seeds: &[] };
    let mut saved = SavedData::load(&DataDir::Disabled, configured).await.unwrap();
    assert!(saved.validate_size(&services.0.catalog, configured).await.is_ok());
    let registered = numbered(400..800).into_iter().map(|it| (it.entry_key(), it));
    saved.services.changes.registered.extend(registered);
    assert!(saved.validate_size(&services.0.catalog, configured).await.is_err());
}

#[tokio::test]
async fn of_two_concurrent_requests_that_do_not_fit_together_one_is_refused() {
    let services = nearly_full().await;
    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    let add = async |numbers| {
        // Both requests pass the first validation while the other waits for its check.
        let mut added = numbered(numbers);
        added.push(format!("web:{}", program.local_addr().unwrap().port()).parse().unwrap());
        services.remove_and_add(NO_SERVICES, added).await.is_ok()
    };
    let (first, second) = tokio::join!(add(0..400), add(400..800));
    assert_ne!(first, second);
    assert_eq!(services.0.catalog.services().len(), 401);
}

#[tokio::test]
async fn only_the_instances_after_a_change_count_toward_their_limit() {
    let swim = crate::start_test_member().await;
    let services = load(&swim, &[]).await;
    let max = ServiceEntry::MAX_INSTANCES;
    let all = parse_all((1..=max).map(|port| format!("w:{port} no-check")));
    assert!(services.remove_and_add(NO_SERVICES, all).await.is_ok());
    for (remove, add, is_accepted) in [
        (&[][..], &["w:1"][..], true),
        (&[], &["W:1 id=other"], false),
        (&["w:1"], &["w:1", "w:1000"], false),
        (&["w:1", "w:1"], &["w:1000", "w:1001"], false),
        (&["w:1"], &["w:1000", "w:1000", "w:2"], true),
    ] {
        let remove: Vec<_> = remove.iter().map(|&name| name.to_owned()).collect();
        let add = parse_all(add.iter().map(|text| format!("{text} no-check")));
        let changed = services.remove_and_add(ServiceSelector::Named(&remove), add).await;
        assert_eq!(changed.is_ok(), is_accepted, "{remove:?}");
    }
}

/// Draws from few values, so that IDs often coincide.
fn random_service(rng: &mut Rng) -> ServiceDefinition {
    let ttl_check = |id: u8| Check {
        id: id.to_string(),
        kind: CheckKind::Ttl(CheckStatus::Passing),
        interval: Duration::from_secs(3_600),
        ..Check::default()
    };
    ServiceDefinition {
        name: rng.choice(["web", "db"]).unwrap().into(),
        id: Some(rng.u8(..5).to_string()),
        checks: (0..8).filter(|_| rng.u8(..6) == 0).map(ttl_check).collect(),
        ..ServiceDefinition::default()
    }
}

fn has_duplicates<T: Ord>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.any(|item| !seen.insert(item))
}

#[tokio::test]
async fn random_requests_have_the_outcomes_entries_and_saved_reports_of_a_plain_model() {
    let swim = crate::start_test_member().await;
    let services = load(&swim, &[]).await;
    let mut rng = Rng::with_seed(1);
    let mut model = BTreeMap::<String, ServiceDefinition>::new();
    for _ in 0..500 {
        let remove = Vec::from_iter(model.values().filter(|_| rng.u8(..5) == 0).map(|it| it.id()));
        let add: Vec<_> = (0..rng.u8(..3)).map(|_| random_service(&mut rng)).collect();
        let mut next = model.clone();
        next.retain(|_, it| !remove.contains(&it.id()) && add.iter().all(|new| new.id != it.id));
        next.extend(add.iter().map(|it| (it.entry_key(), it.clone())));
        let is_valid = !has_duplicates(next.values().map(ServiceDefinition::id))
            && !has_duplicates(next.values().flat_map(ServiceDefinition::check_ids));
        let changed = services.remove_and_add(ServiceSelector::Named(&remove), add).await;
        assert_eq!(changed.is_ok(), is_valid);
        if is_valid {
            model = next;
        }

        let status = rng.choice([CheckStatus::Passing, CheckStatus::Critical]).unwrap();
        let check_id = rng.u8(..8).to_string();
        let has_check = model.values().any(|it| it.check_ids().any(|id| id == check_id));
        assert_eq!(services.record_ttl_report(&check_id, status, "").await.is_ok(), has_check);
        let id = rng.u8(..5).to_string();
        let paused = match rng.bool() {
            true => services.enable_maintenance(ServiceSelector::Id(&id), &check_id).await,
            false => services.disable_maintenance(ServiceSelector::Id(&id)).await,
        };
        assert_eq!(paused.is_ok(), model.values().any(|it| it.id() == id));

        let published = swim.entries().list(swim.id(), ServiceEntry::PREFIX);
        let registry = services.0.registry.lock().await;
        let entries = registry.services.iter().map(|(key, service)| {
            let entry = service.published_entry(registry.maintenance().get(key));
            (key.into(), entry.to_string().into_bytes().into())
        });
        assert_eq!(published, Vec::from_iter(entries));
        assert!(registry.saved.changes.registered.iter().eq(&model));
        assert!(registry.maintenance().keys().all(|key| model.contains_key(key)));
        let mut statuses = BTreeMap::new();
        for id in model.values().flat_map(ServiceDefinition::check_ids) {
            let (.., state) = registry.services.find_check(id).unwrap();
            statuses.insert(id, serde_json::json!(state.report.as_ref().unwrap().status()));
        }
        let saved = registry.saved.reports.values().iter();
        let saved = saved.map(|(id, report)| (&**id, serde_json::json!(report)["status"].take()));
        assert_eq!(BTreeMap::from_iter(saved), statuses);
    }
}
