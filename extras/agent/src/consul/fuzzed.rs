//! Parses arbitrary bytes as registrations. The `registration` fuzz target calls this module.

use swim_cluster::services::{CheckStatus, ServiceEntry};

use super::registration;
use crate::daemon::definition::{CheckKind, MAX_REASON_LEN, ServiceDefinition};

/// Parses arbitrary bytes as a service, as a check and as a TTL update. Used by the fuzzer and by
/// tests.
///
/// # Panics
///
/// Panics if an accepted registration runs a command, or does not round-trip through its entry or
/// its saved form.
pub fn check(body: &[u8]) {
    let _ = registration::parse_ttl_update(body);
    if let Ok(service) = registration::parse_service(body) {
        check_service(&service);
    }
    if let Ok((id, check)) = registration::parse_check(body) {
        let name = "web".to_owned();
        let service = ServiceDefinition {
            name,
            id: Some(id),
            checks: vec![check],
            ..ServiceDefinition::default()
        };
        service.finalize().iter().for_each(check_service);
    }
}

fn check_service(service: &ServiceDefinition) {
    for check in &service.checks {
        assert!(!matches!(check.kind, CheckKind::Script(_)), "it runs a command");
        for (name, value) in &check.http.headers {
            assert!(!name.contains([':', '\r', '\n']) && !value.contains(['\r', '\n']), "{name:?}");
        }
        assert!(check.http.method.iter().all(|it| it.bytes().all(|byte| byte.is_ascii_graphic())));
        if let CheckKind::Http(_, path) = &check.kind {
            assert!(path.starts_with('/') && !path.contains([' ', '\r', '\n']), "{path:?}");
        }
    }
    assert_eq!(ServiceEntry::service_name_from_key(&service.entry_key()), Some(&*service.name));

    let mut entry = service.healthy_entry();
    let longest_reason = "\u{10ffff}".repeat(MAX_REASON_LEN);
    for check in &mut entry.checks {
        check.status = CheckStatus::Critical;
        check.output.clone_from(&longest_reason);
    }
    entry.in_maintenance = true;
    entry.failing = Some(format!("maintenance: {longest_reason}"));
    let text = entry.to_string();
    assert!(!text.contains('\n'), "a handler gets two lines");
    assert_eq!(text.parse(), Ok(entry));

    let saved = serde_json::to_vec(service).expect("it can be saved");
    let restored: ServiceDefinition = serde_json::from_slice(&saved).expect("it can be read");
    assert_eq!(restored.finalize().as_ref(), Ok(service));
}
