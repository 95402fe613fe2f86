pub mod boot;
pub mod proto;
pub mod lin;
pub mod scen;
