//! All that e9a042e6 newly exported. Its examples and documented programs are those of 28ebe2e5.

mod exports;
