//! Records the first violation and the trace of a run. Both are thread-local, so that any task or
//! callback of the run can report to them.

use std::cell::RefCell;
use std::fmt;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};

use crate::panics::with_panic_hook;

thread_local! {
    static VIOLATION: RefCell<Option<Violation>> = const { RefCell::new(None) };
    static TRACE: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// A broken rule.
#[derive(Debug)]
pub struct Violation {
    /// What should have been true. Shrinking preserves it.
    pub rule: String,
    /// What was observed instead.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\": {}", self.rule, self.detail)
    }
}

/// `require!(condition, rule, format arguments..)` calls [`fail`] unless the condition holds.
#[macro_export]
macro_rules! require {
    ($holds:expr, $rule:expr, $($detail:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            $crate::schedules::fail($rule, format!($($detail)+));
        }
    }};
}

/// Fails the run, but does not stop it. Only the first violation is reported.
pub fn fail(rule: &str, detail: String) {
    if !has_failed() {
        VIOLATION.set(Some(Violation { rule: rule.into(), detail }));
    }
}

/// Returns whether the run has failed, and may therefore stop early.
pub fn has_failed() -> bool {
    VIOLATION.with_borrow(Option::is_some)
}

/// Adds a line to the report of a failure. `line` is called only when a failed case is run again.
pub fn trace(line: impl FnOnce() -> String) {
    if is_traced() {
        push_line(line());
    }
}

fn is_traced() -> bool {
    TRACE.with_borrow(Option::is_some) && !has_failed()
}

fn push_line(line: String) {
    TRACE.with_borrow_mut(|lines| lines.get_or_insert_default().push(line));
}

pub(super) fn check(run: &dyn Fn()) -> Result<(), Violation> {
    with_panic_hook(record_panic, || drop(catch_unwind(AssertUnwindSafe(run))));
    VIOLATION.take().map_or(Ok(()), Err)
}

pub(super) fn collect_trace(run: &dyn Fn()) -> Vec<String> {
    TRACE.set(Some(Vec::new()));
    if check(run).is_ok() {
        push_line("this second run has passed, so the case is not deterministic".into());
    }
    TRACE.take().unwrap_or_default()
}

fn record_panic(panic: &PanicHookInfo<'_>) {
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    fail(&format!("no panic at {location}"), panic.to_string());
}
