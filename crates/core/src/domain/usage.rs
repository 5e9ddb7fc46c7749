//! The resource usage of a node's machine, as the node reports it in `/stats`.

/// CPU and memory usage. Which values a server reports depends on its version and operating system.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// The 15-minute load average.
    pub load: Option<f64>,
    /// The one-minute load average.
    pub recent_load: Option<f64>,
    /// The memory of the server process in bytes. It overstates the need, because caches grow with the free memory.
    pub process_memory: Option<u64>,
    /// The memory available to the server in bytes. On 26.0 this is its heap limit, 60% of the machine's memory.
    pub total_memory: Option<u64>,
}

impl Usage {
    /// Returns `None` if no value was reported.
    pub fn new(load: Option<f64>, process_memory: Option<u64>, total_memory: Option<u64>) -> Option<Self> {
        let usage = Self { load, recent_load: None, process_memory, total_memory };
        (usage != Self::default()).then_some(usage)
    }
}
