//! Points to the packaged script that checks a node from inside, which no subcommand can do.

pub(crate) const CHECK_THE_NODES: &str = "Also run check-node.sh on each node (docs/how-to/first-resize.md).";
