//! What a member is called in output, so that no member passes for another one.
//!
//! Any member can put any name into its metadata. Only ids are unique among living members. So a
//! name identifies a member only if the id of the member is the hash of that name.

use core::fmt::{self, Write};

use super::NodeId;
use crate::tags::Tags;

/// Stands before the id. It has no meaning in a shell, and begins no comment, as `#` would.
const SEPARATOR: char = '@';

/// A text that identifies a member: members with different ids never have the same one.
///
/// | member | text |
/// |---|---|
/// | its id is the hash of its name | `db-1` |
/// | it has another id | `pump-1@2000000000a` |
/// | it has no name, or its name is not known | `@2000000000a` |
///
/// A name that ends in `@` and a hexadecimal number imitates these forms, and gets the id too.
/// Before an id, all characters but letters, digits, `-` and `.` are written as `_`.
///
/// ```
/// use swim_protocol::{DisplayName, NodeId, TagsBuf};
///
/// let tags = TagsBuf::<32>::new("db-1")?;
/// let real = DisplayName::new(NodeId::from_name("db-1"), tags.as_bytes());
/// let other = DisplayName::new(NodeId::new(5), tags.as_bytes());
/// assert_eq!(format!("{real} {other}"), "db-1 db-1@5");
/// assert_eq!(DisplayName::id_of("db-1@5"), NodeId::new(5));
/// # Ok::<(), swim_protocol::TagsError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisplayName<'a> {
    id: NodeId,
    /// The name in the metadata.
    claimed: Option<&'a str>,
}

impl<'a> DisplayName<'a> {
    /// That of the member with this id and this metadata.
    pub fn new(id: NodeId, metadata: &'a [u8]) -> Self {
        Self { id, claimed: Tags::decode(metadata).map(Tags::name) }
    }

    /// That of a member of which only the id is known.
    pub const fn unnamed(id: NodeId) -> Self {
        Self { id, claimed: None }
    }

    /// The id of the member that is shown as `text`. ASCII upper and lower case count as equal.
    pub fn id_of(text: &str) -> NodeId {
        id_at_end(text).unwrap_or_else(|| NodeId::from_name(text))
    }

    /// The name of the member, only if its id is the hash of that name.
    pub fn name(self) -> Option<&'a str> {
        let claimed = self.claimed?;
        (NodeId::from_name(claimed) == self.id).then_some(claimed)
    }
}

impl fmt::Display for DisplayName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.name()
            && id_at_end(name).is_none()
        {
            return f.write_str(name);
        }
        // The id must stay with the name, wherever a script splits a line or a list.
        for letter in self.claimed.unwrap_or_default().chars() {
            let is_plain = letter.is_alphanumeric() || matches!(letter, '-' | '.');
            f.write_char(if is_plain { letter } else { '_' })?;
        }
        write!(f, "{SEPARATOR}{}", self.id)
    }
}

fn id_at_end(text: &str) -> Option<NodeId> {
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
        assert_eq!(DisplayName::id_of(&text), id, "{text}");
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
    fn no_name_passes_for_the_text_of_another_member() {
        for (name, before_id) in [("db-1@5", "db-1_5"), ("@5", "_5")] {
            let id = NodeId::from_name(name);
            assert_eq!(shown(id, name), format!("{before_id}@{id}"));
        }
    }

    #[test]
    fn no_id_passes_for_a_name() {
        let id = NodeId::new(0xdb);
        assert_eq!(DisplayName::new(id, b"other metadata").to_string(), "@db");
        assert_eq!(DisplayName::unnamed(id).to_string(), "@db");
        assert_eq!(DisplayName::id_of("@db"), id);
        assert_eq!(DisplayName::id_of("db"), NodeId::from_name("db"));
    }
}
