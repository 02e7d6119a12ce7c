//! Rules that say which members may offer a service.

use std::str::FromStr;

/// The members that may offer a service: see [`Catalog::with_rules`](crate::Catalog::with_rules).
///
/// As a text, it is the name of the service, `=`, and names of members with commas between them. In
/// these, `*` stands for any characters. All names are equal in upper and lower case. Several rules
/// for one service add up.
///
/// ```
/// let rule: swim_services::OfferedBy = "db=db-*,backup-1".parse()?;
/// # Ok::<(), swim_services::OfferedByError>(())
/// ```
///
/// A member with the key can choose any name that no living member has. So a rule stops mistakes
/// and programs that were taken over, but not an attacker that has the key of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedBy {
    /// Both in lower case.
    service: String,
    members: Vec<String>,
}

/// A text is no [`OfferedBy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a service and the names of members, such as db=db-*,backup-1")]
#[non_exhaustive]
pub struct OfferedByError;

impl OfferedBy {
    /// Whether these rules let a member offer a service, whose name is in lower case.
    pub(crate) fn permits(rules: &[Self], service: &str, member: Option<&str>) -> bool {
        let mut rules = rules.iter().filter(|rule| rule.service == service).peekable();
        if rules.peek().is_none() {
            return true;
        }
        let Some(member) = member.map(str::to_ascii_lowercase) else { return false };
        rules.flat_map(|rule| &rule.members).any(|pattern| matches(pattern, &member))
    }
}

impl FromStr for OfferedBy {
    type Err = OfferedByError;

    fn from_str(text: &str) -> Result<Self, OfferedByError> {
        let text = text.to_ascii_lowercase();
        let (service, members) = text.split_once('=').ok_or(OfferedByError)?;
        let service = service.trim().to_owned();
        let members: Vec<_> = members.split(',').map(|name| name.trim().to_owned()).collect();
        // A rule for `db*`, `db:5432` or the tag in `eu.db` would protect nothing.
        let is_name = service.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        if !is_name || service.is_empty() || members.iter().any(String::is_empty) {
            return Err(OfferedByError);
        }
        Ok(Self { service, members })
    }
}

fn matches(pattern: &str, name: &str) -> bool {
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
    fn a_service_with_rules_needs_a_name_that_one_of_them_has() {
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
            assert_eq!(OfferedBy::permits(&rules, "db", member), expected, "{member:?}");
            assert!(OfferedBy::permits(&rules, "web", member));
        }
        for text in ["db", "db=", "=a", "db*=a", "db:5432=a", "eu.db=a", "db=a,"] {
            assert_eq!(text.parse::<OfferedBy>(), Err(OfferedByError), "{text}");
        }
    }
}
