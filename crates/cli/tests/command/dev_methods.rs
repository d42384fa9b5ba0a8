//! The methods that the development node shares with anvil.
