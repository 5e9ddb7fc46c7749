//! Runs cases side by side.

use std::sync::atomic::{AtomicU64, Ordering};

/// Does something for each number, on as many threads as there are processors.
pub fn on_all_processors(first: u64, count: u64, each: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(first);
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::SeqCst);
                    if number >= first + count {
                        return;
                    }
                    each(number);
                }
            });
        }
    });
}
