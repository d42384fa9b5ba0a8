//! The development node as an OP Stack rollup.
