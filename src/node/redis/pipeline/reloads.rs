//! Sends the text of a script that the server has lost only once, however many calls in flight need
//! it.

use crate::node::redis::command::{self, Form};
use crate::protocol::lock::message::Operation;

/// The digests of the scripts that were sent again since the pipeline was last empty, and whether
/// the text has been answered.
#[derive(Default)]
pub(super) struct Reloads(Vec<(Option<&'static str>, bool)>);

impl Reloads {
    /// The form in which to repeat an operation after `NOSCRIPT`. A digest is enough behind a text
    /// in flight. If the script is still missing after that text, the server may never keep it.
    pub(super) fn form(&mut self, operation: &Operation) -> Form {
        match self.is_answered(operation).copied() {
            Some(false) => return Form::Digest,
            Some(true) => {}
            None => self.0.push((command::digest(operation), false)),
        }
        Form::Text
    }

    /// Records the reply to an operation that was sent as text.
    pub(super) fn handle_reply(&mut self, operation: &Operation) {
        if let Some(is_answered) = self.is_answered(operation) {
            *is_answered = true;
        }
    }

    fn is_answered(&mut self, operation: &Operation) -> Option<&mut bool> {
        let digest = command::digest(operation);
        self.0.iter_mut().find(|(other, _)| *other == digest).map(|(_, is_answered)| is_answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::owner;
    use crate::protocol::lock::message::Key;

    #[test]
    fn a_digest_follows_only_an_unanswered_text_of_the_same_script() {
        let release = Operation::Release { key: Key::new(*b"k"), owner: owner(1), asks: false };
        let inspect = Operation::Inspect { key: Key::new(*b"k") };
        let mut reloads = Reloads::default();
        assert_eq!([&release, &inspect].map(|it| reloads.form(it)), [Form::Text; 2]);
        assert_eq!(reloads.form(&release), Form::Digest);

        reloads.handle_reply(&release);
        assert_eq!([&release, &inspect].map(|it| reloads.form(it)), [Form::Text, Form::Digest]);
    }
}
