//! Code that several actors share: local reads, the choice of an object's
//! primary replica, and the pool for blocking reads. It is in this crate rather than in `service`
//! because actors depend on it.

pub(crate) mod blocking_reads;
pub mod local_read;
pub(crate) mod primary_replica;
pub mod published_copies;
pub mod store_job;
