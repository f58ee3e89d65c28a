//! Encodes operations and decodes their replies.
//!
//! One operation may have several forms: newer servers do in a plain command what older ones need a script for. A reply is
//! decoded by the form that was *sent*, never by what the server can do now: with `GET`, nil means granted; without it, held.

pub(super) mod batch;
mod capabilities;
mod decode;
mod encode;
mod form;
mod primitives;
mod scripts;
#[cfg(test)]
mod tests;
mod values;

pub(super) use self::capabilities::{Capabilities, NativeDelete, RUN_SCRIPTS};
pub(super) use self::decode::{decode, decode_error, joined, next_form, with_earlier_form};
pub(super) use self::encode::{
    add_rest, delete_if, encode, end_of_counter, holder_probe, script_probes, with_room_for,
};
pub(super) use self::form::{Form, form, other_form, release_alone, without_scripts};
pub(super) use self::scripts::{release_probes, sources};
