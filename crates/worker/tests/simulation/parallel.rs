//! Runs test cases in parallel.

use std::sync::atomic::{AtomicU64, Ordering};

/// Calls `each` for `count` numbers, starting at `first`, on one thread per processor.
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
