//! Where an answer comes from, in a network of several groups.

use nomad_core::home::{Adopted, GroupName};

/// Whose copy an answer tells of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// This node's.
    Local,
    /// That of another member of its group.
    Group,
    /// One that the home has published, kept by some node of the network.
    Overlay,
    /// That of another group, which is the object's home.
    Home,
}

impl Source {
    /// Says it in the words of the wire contract (`Nomad-Source`).
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Group => "group",
            Self::Overlay => "overlay",
            Self::Home => "home",
        }
    }
}

/// Where an answer comes from. Not said where there is one group alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The object's home; `None` = there is no such object, as far as is known.
    pub home: Option<GroupName>,
    /// Whose copy it is.
    pub source: Source,
    /// Set if the object was taken over from a lost group for this request.
    pub adopted: Option<Adopted>,
}

impl Provenance {
    /// An answer from there.
    pub fn new(home: Option<GroupName>, source: Source) -> Self {
        Self { home, source, adopted: None }
    }
}
