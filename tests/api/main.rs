//! Uses the public Rust API of every release. Nothing runs: a compile error here means that a program written
//! against a release no longer compiles. See `docs/internals/rust-api.md`.

#![allow(unused, deprecated, reason = "compiling each use is the check")]

mod definitions;
mod public_paths;
