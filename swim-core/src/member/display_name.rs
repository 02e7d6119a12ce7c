//! Unambiguous display names, which keep one member from impersonating another in output.
//!
//! Unlike IDs, names are not unique, because a member can put any name in its metadata. A name
//! therefore identifies a member only if the member's ID is the hash of that name.

use core::fmt::{self, Write};

use super::NodeId;
use crate::tags::Tags;

/// Separates the name from the ID. Unlike `#`, which starts a comment, `@` has no special meaning
/// in a shell.
const SEPARATOR: char = '@';

/// A string that uniquely identifies a member: members with different IDs never have the same
/// display name.
///
/// | Member | Display name |
/// |---|---|
/// | its ID is the hash of its name | `db-1` |
/// | its ID is not the hash of its name | `pump-1@2000000000a` |
/// | it has no name, or its name is not known | `@2000000000a` |
///
/// If a name itself ends in `@` and a hexadecimal number, it could be mistaken for one of these
/// forms, so the ID is appended to it too. Whenever an ID is appended, each character of the name
/// other than letters, digits, `-` and `.` is replaced by `_`.
///
/// ```
/// use swim_protocol::{DisplayName, NodeId, TagsBuf};
///
/// let tags = TagsBuf::<32>::new("db-1")?;
/// let real = DisplayName::new(NodeId::from_name("db-1"), tags.as_bytes());
/// let other = DisplayName::new(NodeId::new(5), tags.as_bytes());
/// assert_eq!(format!("{real} {other}"), "db-1 db-1@5");
/// assert_eq!(DisplayName::parse_id("db-1@5"), NodeId::new(5));
/// # Ok::<(), swim_protocol::error::TagsError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisplayName<'a> {
    id: NodeId,
    /// The name that the member claims in its metadata.
    claimed_name: Option<&'a str>,
}

impl<'a> DisplayName<'a> {
    /// Creates the display name of the member with the given ID and metadata.
    pub fn new(id: NodeId, metadata: &'a [u8]) -> Self {
        Self { id, claimed_name: Tags::decode(metadata).map(Tags::name) }
    }

    /// Creates the display name of a member for which only the ID is known.
    pub const fn unnamed(id: NodeId) -> Self {
        Self { id, claimed_name: None }
    }

    /// Returns the ID of the member whose display name is `text`, ignoring ASCII case.
    pub fn parse_id(text: &str) -> NodeId {
        parse_id_suffix(text).unwrap_or_else(|| NodeId::from_name(text))
    }

    /// Returns the member's name, but only if its ID is the hash of that name.
    pub fn name(self) -> Option<&'a str> {
        let claimed_name = self.claimed_name?;
        (NodeId::from_name(claimed_name) == self.id).then_some(claimed_name)
    }
}

impl fmt::Display for DisplayName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.name()
            && parse_id_suffix(name).is_none()
        {
            return f.write_str(name);
        }
        // Replace separator characters, so that the ID stays attached to the name when a script
        // splits a line or a list.
        for letter in self.claimed_name.unwrap_or_default().chars() {
            let is_plain = letter.is_alphanumeric() || matches!(letter, '-' | '.');
            f.write_char(if is_plain { letter } else { '_' })?;
        }
        write!(f, "{SEPARATOR}{}", self.id)
    }
}

fn parse_id_suffix(text: &str) -> Option<NodeId> {
    let (_, digits) = text.rsplit_once(SEPARATOR)?;
    u64::from_str_radix(digits, 16).ok().map(NodeId::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tags::TagsBuf;

    fn shown(id: NodeId, name: &str) -> String {
        let tags = TagsBuf::<64>::new(name).unwrap();
        let text = DisplayName::new(id, tags.as_bytes()).to_string();
        assert_eq!(DisplayName::parse_id(&text), id, "{text}");
        text
    }

    #[test]
    fn a_name_stands_alone_only_if_the_id_is_its_hash() {
        for name in ["db-1", "DB-1", "db", "5", "app@host", "zürich", "db 1"] {
            assert_eq!(shown(NodeId::from_name(name), name), name);
        }
        assert_eq!(shown(NodeId::from_name("db-1"), "DB-1"), "DB-1");
        assert_eq!(shown(NodeId::new(5), "db-1"), "db-1@5");
        assert_eq!(shown(NodeId::new(5), "db-1,x #.*"), "db-1_x__._@5");
    }

    #[test]
    fn no_name_can_impersonate_another_member() {
        for (name, before_id) in [("db-1@5", "db-1_5"), ("@5", "_5")] {
            let id = NodeId::from_name(name);
            assert_eq!(shown(id, name), format!("{before_id}@{id}"));
        }
    }

    #[test]
    fn an_id_is_never_mistaken_for_a_name() {
        let id = NodeId::new(0xdb);
        assert_eq!(DisplayName::new(id, b"other metadata").to_string(), "@db");
        assert_eq!(DisplayName::unnamed(id).to_string(), "@db");
        assert_eq!(DisplayName::parse_id("@db"), id);
        assert_eq!(DisplayName::parse_id("db"), NodeId::from_name("db"));
    }
}
