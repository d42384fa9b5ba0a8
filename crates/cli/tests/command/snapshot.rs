//! Nodes that start from a snapshot.
