//! The example and the documented programs of af6396f, and the modules that they import from.

mod embedded;
mod modules;
mod readme;
