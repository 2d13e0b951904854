//! No code. Cargo turns on only those features of a library that the chosen packages ask for, so `cargo test -p CRATE` would compile
//! many libraries a second time. As a dev-dependency of each crate, this asks for the features that the whole workspace has.
//! The name is that of cargo-hakari; `tests/cli/tidy.rs` says when a library is missing here.
