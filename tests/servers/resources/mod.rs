//! Bounds on memory, commands and leftover keys. `make soak` runs the ignored full-size variants.

mod cycles;
mod frozen_node;
mod queue;
mod renewal;
