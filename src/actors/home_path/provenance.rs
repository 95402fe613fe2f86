//! The provenance of a response in a network of several groups.

use nomad_core::home::{Adopted, GroupName};

/// The copy that a response is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// This node's copy.
    Local,
    /// The copy of another member of this group.
    Group,
    /// A copy that the home has published to a holder.
    Overlay,
    /// The copy in another group, which is the object's home.
    Home,
}

impl Source {
    /// Returns the value of the `Nomad-Source` header.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Group => "group",
            Self::Overlay => "overlay",
            Self::Home => "home",
        }
    }
}

/// The home and source of a response. A standalone group reports none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The object's home; `None` if the object is not known to exist.
    pub home: Option<GroupName>,
    pub source: Source,
    /// Set if this request caused the object to be adopted from a lost group.
    pub adopted: Option<Adopted>,
}

impl Provenance {
    pub fn new(home: Option<GroupName>, source: Source) -> Self {
        Self { home, source, adopted: None }
    }
}
