//! What a program needs from `node`, `config` and `storage` to configure and run a node or a store.
#![allow(unused_imports, reason = "the imports are the test")]

use nomad::{
    config::{
        BootstrapConfig, Config, ConfigErrors, DEFAULT_FILE, DebugConfig, Durability, Env,
        GroupConfig, GroupingConfig, HostnamesConfig, LimitsConfig, Loaded, LogConfig, LogFormat,
        NetworkConfig, NodeConfig, OtlpConfig, PortsConfig, Position, ProcessEnv, RetrievalMode,
        ScheduleConfig, Sources, StorageConfig, StorageMode, TraceConfig, WorldConfig, load,
    },
    node::{Addresses, DataDirError, Node, StartError, StartOptions},
    storage::{OpenError, Store, StoreOptions, WriteError},
};

async fn node(config: Config) -> Result<Addresses, StartError> {
    let mut node =
        Node::start(StartOptions { permanent: true, ..StartOptions::new(config) }).await?;
    let addresses = node.addresses().clone();
    let _: String = node.ended().await;
    node.stop().await;
    Ok(addresses)
}

fn open(durability: Durability) -> Result<Store, OpenError> {
    Store::open(StoreOptions { durability, ..StoreOptions::new("data") })
}

async fn is_taken(store: &Store) -> bool {
    matches!(store.put("item:1", "a sword", None).await, Err(WriteError::Refused(_)))
}
