//! State files of the development node.
