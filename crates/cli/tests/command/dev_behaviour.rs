//! Time, fees and the pool of the development node.
