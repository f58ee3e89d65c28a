//! Encodes operations and decodes their replies.
//!
//! An operation may have several forms, because newer servers have native commands where older ones
//! need a script. A reply is always decoded by the form that was *sent*, not by the current
//! capabilities. For example, nil means "granted" for `SET NX GET`, but "held" for `SET NX`.

pub(super) mod batch;
mod capabilities;
mod decode;
mod encode;
mod form;
pub(super) mod ledger;
mod primitives;
mod scripts;
#[cfg(test)]
mod tests;
mod values;

pub(super) use self::capabilities::{Capabilities, NativeDelete, RUN_SCRIPTS};
pub(super) use self::decode::{
    counted_set, decode, decode_error, joined, next_form, with_earlier_form,
};
pub(super) use self::encode::{
    add_rest, delete_if, digest, encode, expire_new_counter, holder_probe, script_probes,
    with_room_for,
};
pub(super) use self::form::{Form, form, other_form, release_alone, without_scripts};
#[cfg(feature = "testing")]
pub(crate) use self::scripts::compact;
pub(super) use self::scripts::{list_fields, receipt_probe, sources};
