//! An isolated virtual network for one test: hosts are network namespaces, switches are namespaces
//! with one bridge, and cables are veth pairs. The machine's own network is not involved.
//!
//! Multicast works as on a LAN. Three faults are available: cutting a host's cable (the host sees
//! it), cutting the trunk between two switches (silent packet loss), and dropping the traffic
//! between two hosts. Everything is removed when the `Lab` is dropped, or by a watchdog if the test
//! process is killed.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use super::host::NetNamespace;

/// The subnet of every lab; labs are isolated from each other.
const PREFIX: [u8; 3] = [10, 99, 7];

/// Runs `ip` and fails the test when it fails.
#[track_caller]
fn ip(args: &str) -> String {
    try_ip(args).unwrap_or_else(|error| panic!("ip {args}: {error}"))
}

fn try_ip(args: &str) -> Result<String, String> {
    let output = Command::new("ip").args(args.split_whitespace()).output();
    let output = output.map_err(|error| format!("ip cannot be run: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// A set of uniquely named namespaces.
pub struct Lab {
    prefix: String,
    watchdog: Child,
}

impl Lab {
    /// Returns `None`, after reporting the skip, if namespaces are unavailable. With
    /// `NOMAD_REQUIRE_NETNS` set, that fails the test.
    pub fn new(test: &str) -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("nomad-{}-{number}-", std::process::id());
        let lab = Self { watchdog: watchdog(&prefix), prefix };
        let Err(reason) = lab.probe() else { return Some(lab) };
        let message = format!("no network namespaces for {test}: {reason}");
        assert!(std::env::var_os("NOMAD_REQUIRE_NETNS").is_none(), "{message}");
        nomad_doubles::skip_test(&message);
        None
    }

    /// Returns the start of the names of this lab's namespaces.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether `ip` is there, and the kernel lets this user make a namespace, a bridge and a cable.
    fn probe(&self) -> Result<(), String> {
        try_ip("-V").map_err(|error| format!("{error} (install iproute2)"))?;
        let name = format!("{}probe", self.prefix);
        try_ip(&format!("netns add {name}"))?;
        let made = try_ip(&format!("-n {name} link add br0 type bridge"))
            .and_then(|_| try_ip(&format!("-n {name} link add veth0 type veth peer name veth1")));
        ip(&format!("netns del {name}"));
        made.map(drop)
    }

    fn namespace(&self, name: &str) -> String {
        let full = format!("{}{name}", self.prefix);
        ip(&format!("netns add {full}"));
        ip(&format!("-n {full} link set lo up"));
        full
    }

    /// A machine with no network but its loopback.
    pub fn isolated_host(&self, name: &str) -> NetNamespace {
        NetNamespace::namespace(&self.namespace(name))
    }

    /// A switch with no cables.
    pub fn switch(&self, name: &str) -> Switch {
        let namespace = self.namespace(name);
        ip(&format!("-n {namespace} link add br0 type bridge mcast_snooping 0 forward_delay 0"));
        ip(&format!("-n {namespace} link set br0 up"));
        Switch { namespace }
    }

    /// A machine with the address `.number`, with a cable to `switch`.
    pub fn host(&self, switch: &Switch, number: u8) -> Host {
        let namespace = self.namespace(&format!("h{number}"));
        let port = format!("p{number}");
        let [a, b, c] = PREFIX;
        let address = Ipv4Addr::new(a, b, c, number);
        let there = &switch.namespace;
        ip(&format!("-n {there} link add {port} type veth peer name eth0 netns {namespace}"));
        ip(&format!("-n {there} link set {port} master br0 up"));
        ip(&format!("-n {namespace} addr add {address}/24 dev eth0"));
        ip(&format!("-n {namespace} link set eth0 up"));
        ip(&format!("-n {namespace} route add default dev eth0"));
        let netns = NetNamespace::namespace(&namespace);
        Host { netns, address, namespace, switch: there.clone(), port }
    }

    /// A cable between two switches.
    pub fn trunk(&self, one: &Switch, two: &Switch) -> Trunk {
        let (one, two) = (&one.namespace, &two.namespace);
        ip(&format!("-n {one} link add trunk type veth peer name trunk netns {two}"));
        for namespace in [one, two] {
            ip(&format!("-n {namespace} link set trunk master br0 up"));
        }
        Trunk { namespace: one.clone() }
    }
}

/// Spawns a watchdog that removes the namespaces when its stdin closes, which happens even if this
/// process is killed.
fn watchdog(prefix: &str) -> Child {
    let script = r#"read -r _
        for file in /run/netns/"$1"*; do [ -e "$file" ] && ip netns del "${file##*/}"; done
        rm -rf /etc/netns/"$1"*"#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", prefix]).stdin(Stdio::piped());
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// The entries of `dir` whose name starts with `prefix`.
fn named(dir: &str, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    ours.map(|entry| entry.path()).collect()
}

impl Drop for Lab {
    fn drop(&mut self) {
        for file in named("/run/netns", &self.prefix) {
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let _ = try_ip(&format!("netns del {name}"));
        }
        for dir in named("/etc/netns", &self.prefix) {
            let _ = fs::remove_dir_all(dir);
        }
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
    }
}

pub struct Switch {
    namespace: String,
}

/// A cable between two switches.
pub struct Trunk {
    namespace: String,
}

impl Trunk {
    /// Drops every packet. The hosts' own links stay up.
    pub fn cut(&self) {
        ip(&format!("-n {} link set trunk down", self.namespace));
    }

    /// Restores the trunk.
    pub fn heal(&self) {
        ip(&format!("-n {} link set trunk up", self.namespace));
    }
}

/// A machine on a switch.
pub struct Host {
    pub netns: NetNamespace,
    pub address: Ipv4Addr,
    namespace: String,
    switch: String,
    port: String,
}

impl Host {
    /// Cuts its cable, at the switch.
    pub fn cut(&self) {
        ip(&format!("-n {} link set {} down", self.switch, self.port));
    }

    /// Connects the cable again.
    pub fn heal(&self) {
        ip(&format!("-n {} link set {} up", self.switch, self.port));
    }

    /// From now on packets between these two hosts are lost; all others arrive.
    pub fn cut_from(&self, other: &Self) {
        for (from, to) in [(self, other), (other, self)] {
            // A hardware address that no host has.
            ip(&format!(
                "-n {} neigh replace {} lladdr 02:00:00:00:00:fe dev eth0 nud permanent",
                from.namespace, to.address
            ));
        }
    }

    /// The two hosts reach each other again.
    pub fn heal_to(&self, other: &Self) {
        for (from, to) in [(self, other), (other, self)] {
            ip(&format!("-n {} neigh del {} dev eth0", from.namespace, to.address));
        }
    }

    /// Makes its processes use the name server at this address, and no other.
    pub fn name_server(&self, server: Ipv4Addr) {
        let dir = Path::new("/etc/netns").join(&self.namespace);
        fs::create_dir_all(&dir).unwrap();
        let text = format!("nameserver {server}\noptions timeout:1 attempts:2\n");
        fs::write(dir.join("resolv.conf"), text).unwrap();
    }

    /// Bytes and packets that it has sent over its cable.
    pub fn sent(&self) -> (u64, u64) {
        let shown = ip(&format!("-n {} -s -j link show dev eth0", self.namespace));
        let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
        let sent = &shown[0]["stats64"]["tx"];
        (sent["bytes"].as_u64().unwrap(), sent["packets"].as_u64().unwrap())
    }
}
