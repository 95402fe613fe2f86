//! The membership of a group.

mod actors;
mod adverts;
mod bad_input;
mod control;
mod distant_members;
mod founding;
mod hostile;
mod membership;
