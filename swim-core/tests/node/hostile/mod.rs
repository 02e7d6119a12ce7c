//! Invalid, forged and excessive input.

mod bounds;
mod floods;
mod invalid;
