//! Allow lists that restrict which members may register a service.

use std::str::FromStr;

/// A rule that lists the members allowed to register a service. See
/// [`Catalog::with_rules`](super::Catalog::with_rules).
///
/// The string form is `SERVICE=MEMBER,MEMBER,...`, where `*` in a member name matches any sequence
/// of characters. All names are case-insensitive. If a service has several rules, a member only
/// needs to match one of them.
///
/// ```
/// let rule: swim_cluster::services::ServiceAllowList = "db=db-*,backup-1".parse()?;
/// # Ok::<(), swim_cluster::services::AllowListError>(())
/// ```
///
/// Any node that has the cluster key can choose any name that is not in use by a live member. An
/// allow list therefore protects against misconfiguration and compromised applications, but not
/// against an attacker who has the cluster key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAllowList {
    /// The service name and the member name patterns are stored in lowercase.
    service: String,
    members: Vec<String>,
}

/// The error returned when a string is not a valid [`ServiceAllowList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a service and the names of members, such as db=db-*,backup-1")]
#[non_exhaustive]
pub struct AllowListError;

impl ServiceAllowList {
    /// Returns whether `rules` allow the named member to register `service`, which must be
    /// lowercase.
    pub(crate) fn permits(rules: &[Self], service: &str, member: Option<&str>) -> bool {
        let mut rules = rules.iter().filter(|rule| rule.service == service).peekable();
        if rules.peek().is_none() {
            return true;
        }
        let Some(member) = member.map(str::to_ascii_lowercase) else { return false };
        rules.flat_map(|rule| &rule.members).any(|pattern| glob_matches(pattern, &member))
    }
}

impl FromStr for ServiceAllowList {
    type Err = AllowListError;

    fn from_str(text: &str) -> Result<Self, AllowListError> {
        let text = text.to_ascii_lowercase();
        let (service, members) = text.split_once('=').ok_or(AllowListError)?;
        let service = service.trim().to_owned();
        let members: Vec<_> = members.split(',').map(|name| name.trim().to_owned()).collect();
        // Reject wildcards (`db*`), ports (`db:5432`) and tags (`eu.db`) in the service name,
        // because such a rule would protect nothing.
        let is_valid_name =
            service.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        if !is_valid_name || service.is_empty() || members.iter().any(String::is_empty) {
            return Err(AllowListError);
        }
        Ok(Self { service, members })
    }
}

fn glob_matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| name.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_with_rules_needs_a_member_name_that_matches_one_of_them() {
        let rules = ["DB=db-*, backup", "db=*-eu-*a"].map(|text| text.parse().unwrap());
        for (member, expected) in [
            (Some("DB-1"), true),
            (Some("backup"), true),
            (Some("x-eu-1a"), true),
            (Some("backup-2"), false),
            (Some("web-db-1"), false),
            (Some("x-eu-1b"), false),
            (None, false),
        ] {
            assert_eq!(ServiceAllowList::permits(&rules, "db", member), expected, "{member:?}");
            assert!(ServiceAllowList::permits(&rules, "web", member));
        }
        for text in ["db", "db=", "=a", "db*=a", "db:5432=a", "eu.db=a", "db=a,"] {
            assert_eq!(text.parse::<ServiceAllowList>(), Err(AllowListError), "{text}");
        }
    }
}
