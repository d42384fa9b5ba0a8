//! The options that the development node shares with anvil.
