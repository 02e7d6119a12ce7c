//! How a node falls silent on purpose, and what it does when it returns.
//!
//! A [`leave`] first lets the layers [`flush`], and a [`sleep`] is announced like a leave. After a
//! long [`absence`] of any kind, the node doubts its table.

pub(super) mod absence;
pub(super) mod flush;
pub(super) mod leave;
pub(super) mod sleep;
