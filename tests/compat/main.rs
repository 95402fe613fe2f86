//! The two compatibility promises: what a released commit offered still works, and what it stored
//! still opens.
