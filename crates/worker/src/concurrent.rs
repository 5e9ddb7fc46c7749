//! Runs independent reads concurrently, because each costs several round trips. Results keep the order of the items.
//!
//! Every command must work with a round trip of 300 ms. No limit on the age of an observation depends on the distance.

use futures::{StreamExt, stream};

use crate::domain::inspection::CONCURRENT_EC2_READS;

/// More than any cluster has nodes, and few enough for an event store that has other clients.
const CONCURRENT_READS: usize = 16;

/// Reads from a node or from the event store for each item.
pub(crate) fn read_each<T: Copy, F: Future>(
    items: impl IntoIterator<Item = T>,
    read: impl Fn(T) -> F,
) -> impl Future<Output = Vec<(T, F::Output)>> {
    let (items, reads) = items.into_iter().map(|item| (item, read(item))).unzip();
    limited(CONCURRENT_READS, items, reads)
}

/// Like [`read_each`], for EC2.
pub(crate) fn describe_each<T: Copy, F: Future>(
    items: impl IntoIterator<Item = T>,
    read: impl Fn(T) -> F,
) -> impl Future<Output = Vec<(T, F::Output)>> {
    let (items, reads) = items.into_iter().map(|item| (item, read(item))).unzip();
    limited(CONCURRENT_EC2_READS, items, reads)
}

async fn limited<T, F: Future>(limit: usize, items: Vec<T>, reads: Vec<F>) -> Vec<(T, F::Output)> {
    let results: Vec<F::Output> = stream::iter(reads).buffered(limit).collect().await;
    items.into_iter().zip(results).collect()
}
