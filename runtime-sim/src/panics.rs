//! Panics as values: a member's panic is a finding, with its source location.
use std::cell::Cell;

thread_local! {
    /// Where this thread panicked last. A run stays on one thread.
    static PLACE: Cell<Option<String>> = const { Cell::new(None) };
}

/// Silences panics and records their source locations for reports. Replaces the panic hook of the whole process.
pub fn note_panics() {
    std::panic::set_hook(Box::new(|panic| {
        PLACE.set(panic.location().map(|at| format!("{}:{}", portable(at.file()), at.line())));
    }));
}

pub(crate) fn take_place() -> Option<String> {
    PLACE.take()
}

/// Runs `work`. If it panics, returns the panic's message and source location.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).map_err(|panic| {
        let place = take_place().map_or(String::new(), |place| format!(" at {place}"));
        format!("the simulator panicked{place}: {}", panic_text(&*panic))
    })
}

/// Removes the part of a path that differs between machines.
fn portable(file: &str) -> &str {
    let crates = file.rsplit_once("/registry/src/").and_then(|(_, rest)| rest.split_once('/'));
    let std = file.rsplit_once("/library/");
    crates.or(std).map_or(file, |(_, rest)| rest)
}

pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (_, Some(text)) => text.clone(),
        _ => "a panic without a text".to_owned(),
    }
}
