//! `warpline peg demo`.
