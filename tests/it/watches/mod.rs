//! Watches and live moves.

mod group;
mod network;
mod transports;
