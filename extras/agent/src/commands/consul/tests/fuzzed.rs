//! Any bytes as registrations: the driver of the fuzz target `registration`, which compiles this
//! file too.

use swim_services::{CheckStatus, ServiceEntry};

use super::registration;
use crate::agent::definition::{Definition, Kind, REASON_LEN_MAX};

/// Reads any bytes as a service, as a check and as a report, for the fuzzer and the tests.
///
/// # Panics
///
/// One is accepted that runs a command, or that other members or the next run would read otherwise.
pub fn check(body: &[u8]) {
    let _ = registration::report(body);
    if let Ok(service) = registration::service(body) {
        check_service(&service);
    }
    if let Ok((id, check)) = registration::check(body) {
        let name = "web".to_owned();
        let service =
            Definition { name, id: Some(id), checks: vec![check], ..Definition::default() };
        service.complete().iter().for_each(check_service);
    }
}

fn check_service(service: &Definition) {
    for check in &service.checks {
        assert!(!matches!(check.kind, Kind::Script(_)), "it runs a command");
        for (name, value) in &check.http.headers {
            assert!(!name.contains([':', '\r', '\n']) && !value.contains(['\r', '\n']), "{name:?}");
        }
        assert!(check.http.method.iter().all(|it| it.bytes().all(|byte| byte.is_ascii_graphic())));
        if let Kind::Http(_, path) = &check.kind {
            assert!(path.starts_with('/') && !path.contains([' ', '\r', '\n']), "{path:?}");
        }
    }
    assert_eq!(ServiceEntry::service_of(&service.key()), Some(&*service.name));

    let mut entry = service.entry();
    let longest_reason = "\u{10ffff}".repeat(REASON_LEN_MAX);
    for check in &mut entry.checks {
        check.status = CheckStatus::Critical;
        check.output.clone_from(&longest_reason);
    }
    entry.is_paused = true;
    entry.failing = Some(format!("paused: {longest_reason}"));
    let text = entry.to_string();
    assert!(!text.contains('\n'), "a handler gets two lines");
    assert_eq!(text.parse(), Ok(entry));

    let saved = serde_json::to_vec(service).expect("it can be saved");
    let restored: Definition = serde_json::from_slice(&saved).expect("it can be read");
    assert_eq!(restored.complete().as_ref(), Ok(service));
}
