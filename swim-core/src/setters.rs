//! The macro that defines the `with_*` methods of configuration structs.

/// Defines a `const` method for each field that returns the struct with that field replaced. Other
/// crates cannot use the struct update syntax, because the structs are `#[non_exhaustive]`.
macro_rules! setters {
    ($($method:ident($field:ident: $type:ty);)*) => {$(
        #[doc = concat!(
            "Sets [`", stringify!($field), "`](#structfield.", stringify!($field), ")."
        )]
        #[must_use]
        pub const fn $method(mut self, $field: $type) -> Self {
            self.$field = $field;
            self
        }
    )*};
}

pub(crate) use setters;
