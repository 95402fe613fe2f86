//! What the Rust client of e9a042e6 newly exported. Its documented programs are those of 28ebe2e5.

mod exports;
