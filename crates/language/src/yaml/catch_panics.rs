//! libyaml-safer 0.3 panics on some texts instead of refusing them: on `[!a,b]`, for one (its scanner.rs: "TODO: What is
//! expected here?"). Whatever it stumbles over is the text of a person, who needs to be told where.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `read`; `None` when it panics, of which nothing is printed. What it worked on must not be used again then.
pub(super) fn catch_panic<T>(read: impl FnOnce() -> T) -> Option<T> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |info| {
            if !GUARDED.get() {
                others(info);
            }
        }));
    });
    GUARDED.set(true);
    let result = catch_unwind(AssertUnwindSafe(read));
    GUARDED.set(false);
    result.ok()
}
