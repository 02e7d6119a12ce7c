//! Captures the panics of one thread, including those that an executor catches.

use std::cell::Cell;
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

type Hook = fn(&PanicHookInfo<'_>);

thread_local!(static HOOK: Cell<Option<Hook>> = const { Cell::new(None) });

/// Keeps the many runs that shrink a panic from burying its report. Other threads are not affected.
pub fn without_panic_messages<T>(run: impl FnOnce() -> T) -> T {
    with_panic_hook(|_| {}, run)
}

/// Passes this thread's panics to `hook` instead of printing them.
pub(crate) fn with_panic_hook<T>(hook: Hook, run: impl FnOnce() -> T) -> T {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| match HOOK.get() {
            Some(hook) => hook(info),
            None => print(info),
        }));
    });
    let outer = HOOK.replace(Some(hook));
    let outcome = run();
    HOOK.set(outer);
    outcome
}
