//! The two kinds of server on which calls are measured.

use redquorum_bench::nodes::Nodes;

#[derive(Clone, Copy)]
pub enum Persistence {
    Off,
    /// As in `docker-compose.yml`.
    Fsync,
}

impl Persistence {
    /// Adds itself to the name of a table's row, unless it is the default.
    pub fn label(self, row: &str) -> String {
        match self {
            Self::Off => row.to_owned(),
            Self::Fsync => format!("{row}, with fsync"),
        }
    }
}

pub struct Servers {
    volatile: Nodes,
    durable: Nodes,
}

impl Servers {
    pub fn start() -> Result<Self, String> {
        Ok(Self { volatile: Nodes::start()?, durable: Nodes::start_durable() })
    }

    pub fn with(&self, persistence: Persistence) -> &Nodes {
        match persistence {
            Persistence::Off => &self.volatile,
            Persistence::Fsync => &self.durable,
        }
    }
}
