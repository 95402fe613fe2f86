//! The systems, loads and rows of the benchmark `report`.

pub mod capacity;
mod city;
mod counts;
mod fleet;
pub mod groups;
pub mod headline;
mod http1;
mod load;
mod nomad;
mod postgis;
mod restart;
pub mod results;
pub mod store;
mod system;

/// Returns the sides of a row in the order of this round: A B, B A, A B and so on.
fn in_turn<T>(round: u32, sides: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut turn = Vec::from_iter(sides);
    if round % 2 == 1 {
        turn.reverse();
    }
    turn
}
