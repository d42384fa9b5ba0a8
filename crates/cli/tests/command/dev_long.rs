//! Searches in long chains of the development node.
