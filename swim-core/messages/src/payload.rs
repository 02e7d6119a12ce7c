//! The contents of messages: named events, questions and which members they are for, answers.

use serde::{Deserialize, Serialize};
use swim_protocol::{DisplayName, Member};

use crate::record::Kind;

/// What a message contains, by its [`Kind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Body<'a> {
    /// Bytes of the application.
    Bytes(&'a [u8]),
    /// An event with a name.
    Event(NamedEvent<'a>),
    /// A question to some members.
    Question(Question<'a>),
    /// The answer of one member.
    Answer(Answer<'a>),
}

impl<'a> Body<'a> {
    /// Reads a message. `None` if it is malformed, or of a kind of a later release.
    pub fn read(kind: Kind, message: &'a [u8]) -> Option<Self> {
        match kind {
            Kind::Message => Some(Self::Bytes(message)),
            Kind::Event => NamedEvent::read(message).map(Self::Event),
            Kind::Query => Question::read(message).map(Self::Question),
            Kind::Answer => Answer::read(message).map(Self::Answer),
            Kind::Entries | Kind::Start | Kind::Filler | Kind::Unknown(_) => None,
        }
    }

    /// Whether the application of the member `local` gets the message as such. Answers belong to
    /// their query, and questions are only for the members that their filter matches.
    pub fn is_for<A>(&self, local: &Member<'_, A>) -> bool {
        match self {
            Self::Bytes(_) | Self::Event(_) => true,
            Self::Question(question) => question.filter.matches(local),
            Self::Answer(_) => false,
        }
    }
}

/// An event with a name: the content of a message of [`Kind::Event`].
///
/// ```
/// use swim_messages::NamedEvent;
///
/// let mut buffer = [0; 64];
/// let deploy = NamedEvent { name: "deploy", payload: b"v2" };
/// let message = deploy.write(&mut buffer).unwrap();
/// assert_eq!(NamedEvent::read(message), Some(deploy));
/// ```
///
/// [`Kind::Event`]: crate::Kind::Event
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedEvent<'a> {
    /// The name.
    pub name: &'a str,
    /// Any bytes.
    pub payload: &'a [u8],
}

/// A question to all members that a filter matches, or to a single one: the content of a message of
/// [`Kind::Query`].
///
/// [`Kind::Query`]: crate::Kind::Query
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question<'a> {
    /// The answer repeats it.
    pub number: u32,
    /// The members that shall answer.
    #[serde(borrow)]
    pub filter: Filter<'a>,
    /// What the question is about.
    pub name: &'a str,
    /// Any bytes.
    pub payload: &'a [u8],
}

/// The answer of one member to a [`Question`]: the content of a message of [`Kind::Answer`].
///
/// [`Kind::Answer`]: crate::Kind::Answer
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer<'a> {
    /// The number of the question.
    pub number: u32,
    /// Any bytes.
    pub payload: &'a [u8],
}

/// Adds functions to read and write a content.
macro_rules! content {
    ($($name:ident),*) => {$(
        impl<'a> $name<'a> {
            /// Reads it from the bytes of a message. `None` if they are something else.
            pub fn read(message: &'a [u8]) -> Option<Self> {
                postcard::from_bytes(message).ok()
            }

            /// Writes it into `buffer`. `None` if it does not fit.
            pub fn write<'b>(&self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
                postcard::to_slice(self, buffer).ok().map(|written| &*written)
            }
        }
    )*};
}

content!(NamedEvent, Question, Answer);

/// Which members shall answer: those with all of these tags, such as `role=cache,zone=eu`. A key
/// alone stands for any value. Without tags: all.
///
/// The sender of the question applies the filter to its own table too. So it knows which answers
/// are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Filter<'a>(pub &'a str);

impl Filter<'_> {
    /// Whether a member has all tags. The key `name` selects one member by its
    /// [`DisplayName`], so a member that only claims a name does not match.
    pub fn matches<A>(&self, member: &Member<'_, A>) -> bool {
        self.0.split(',').map(str::trim).filter(|tag| !tag.is_empty()).all(|tag| {
            match tag.split_once('=') {
                Some(("name", name)) => member.id == DisplayName::id_of(name),
                Some((key, value)) => member.tag(key) == Some(value),
                None => member.tag(tag).is_some(),
            }
        })
    }
}
