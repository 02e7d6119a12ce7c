//! A user-supplied filter that restricts which addresses may belong to members.

use core::fmt;

#[cfg(feature = "alloc")]
use alloc::boxed::Box;

/// A predicate that decides which addresses may belong to members. See
/// [`Node::set_address_filter`](crate::Node::set_address_filter).
///
/// Create one with [`from_fn`](Self::from_fn), or with `from_closure` if the `alloc` feature is
/// enabled.
pub struct AddressPredicate<A>(PredicateKind<A>);

enum PredicateKind<A> {
    Function(fn(&A) -> bool),
    #[cfg(feature = "alloc")]
    Closure(Box<dyn Fn(&A) -> bool + Send + Sync>),
}

impl<A> AddressPredicate<A> {
    /// Creates a predicate from a function pointer, which cannot capture state.
    pub const fn from_fn(allows: fn(&A) -> bool) -> Self {
        Self(PredicateKind::Function(allows))
    }

    /// Creates a predicate from a closure, which can capture state.
    #[cfg(feature = "alloc")]
    pub fn from_closure(allows: impl Fn(&A) -> bool + Send + Sync + 'static) -> Self {
        Self(PredicateKind::Closure(Box::new(allows)))
    }

    /// Returns whether a member is allowed to have this address.
    pub fn allows(&self, address: &A) -> bool {
        match &self.0 {
            PredicateKind::Function(allows) => allows(address),
            #[cfg(feature = "alloc")]
            PredicateKind::Closure(allows) => allows(address),
        }
    }
}

impl<A> fmt::Debug for AddressPredicate<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AddressPredicate")
    }
}
