//! All that e96d2aa9 newly exported. Its examples and documented programs are those of 28ebe2e5.

mod exports;
