//! Transactions.

mod bank;
mod crash;
mod interfaces;
