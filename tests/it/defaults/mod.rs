//! With nothing set, no result is wrong, no write is lost, and nothing leaks.

mod consistency;
mod exposure;
mod maps;
mod phones;
mod trucks;

fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}
