//! The serde form of a [`Member`], for status pages and logs.

use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::Member;

/// Writes these fields:
///
/// | field | value |
/// |---|---|
/// | `id` | hexadecimal text, because JavaScript rounds large numbers |
/// | `name` | [the name](Member::name), or none |
/// | `address` | the address, or none |
/// | `status` | `alive`, `suspect`, `dead` or `left` |
/// | `incarnation` | text, as in `8.03c1.0` |
/// | `tags` | a map, or none if the metadata is not in the [`Tags`](crate::Tags) format |
/// | `metadata` | bytes, or none if the metadata is in that format |
/// | `asleep`, `paused`, `unstable`, `withheld` | booleans |
impl<A: Serialize> Serialize for Member<'_, A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tags = self.tags();
        let mut fields = serializer.serialize_struct("Member", 11)?;
        fields.serialize_field("id", &format_args!("{}", self.id))?;
        fields.serialize_field("name", &self.name())?;
        fields.serialize_field("address", &self.address)?;
        fields.serialize_field("status", &format_args!("{}", self.status))?;
        fields.serialize_field("incarnation", &format_args!("{}", self.incarnation))?;
        fields.serialize_field("tags", &tags)?;
        fields.serialize_field("metadata", &tags.is_none().then_some(self.metadata))?;
        fields.serialize_field("asleep", &self.asleep)?;
        fields.serialize_field("paused", &self.paused)?;
        fields.serialize_field("unstable", &self.is_unstable())?;
        fields.serialize_field("withheld", &self.withheld)?;
        fields.end()
    }
}
