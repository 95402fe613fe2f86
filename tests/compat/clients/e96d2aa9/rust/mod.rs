//! What the Rust client of e96d2aa9 newly exported. Its documented programs are those of 28ebe2e5.

mod exports;
