//! A text for people, whose observation and cure stay apart until it is printed.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The length of the punctuation before a cure.
const JOINT_LEN: usize = 2;

/// What was observed, and what to do about it. `Display` prints both. Not a public interface.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Explanation {
    /// In one piece, because public errors lend it as a `&str`.
    text: Arc<str>,
    /// Where each cure lies in the text, with the punctuation before it.
    cures: Box<[Range<usize>]>,
}

impl Explanation {
    /// An observation, with a cure in sentences of its own.
    pub fn sentences(observed: impl Into<Self>, cure: impl fmt::Display) -> Self {
        observed.into().with_cure(cure)
    }

    /// An observation, with a cure that follows it after a colon.
    pub fn clauses(observed: impl Into<Self>, cure: impl fmt::Display) -> Self {
        Self::concat([observed.into(), Self::only_cure(format!(": {cure}"))])
    }

    /// Adds a cure, or more of one, in sentences of its own.
    pub fn with_cure(self, cure: impl fmt::Display) -> Self {
        Self::concat([self, Self::only_cure(format!(". {cure}"))])
    }

    /// Puts `context` before the observation.
    pub fn after(&self, context: impl fmt::Display) -> Self {
        Self::concat([context.to_string().into(), self.clone()])
    }

    /// Adds `more` to the observation. In the whole text, it comes last.
    pub fn followed_by(&self, more: impl fmt::Display) -> Self {
        Self::concat([self.clone(), more.to_string().into()])
    }

    /// Passes each part through `mask`, which hides secrets.
    pub fn masked(&self, mask: impl Fn(&str) -> Arc<str>) -> Self {
        let mut parts = Vec::new();
        let mut cures = self.cures.iter().map(|cure| self.text[cure.clone()].split_at(JOINT_LEN));
        for observed in self.observations() {
            parts.push(mask(observed).into());
            if let Some((joint, cure)) = cures.next() {
                parts.push(Self::only_cure(format!("{joint}{}", mask(cure))));
            }
        }
        Self::concat(parts)
    }

    /// Several explanations as one, separated by semicolons.
    pub fn join(all: &[Self]) -> Self {
        Self::concat(all.iter().flat_map(|next| ["; ".into(), next.clone()]).skip(1))
    }

    pub fn observed(&self) -> String {
        self.observations().collect()
    }

    pub fn cure(&self) -> Option<String> {
        let text = |cure: &Range<usize>| &self.text[cure.start + JOINT_LEN..cure.end];
        let cures: Vec<_> = self.cures.iter().map(text).collect();
        (!cures.is_empty()).then(|| cures.join("; "))
    }

    /// The observation with its cure.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The text before, between and after the cures.
    fn observations(&self) -> impl Iterator<Item = &str> {
        let starts = [0].into_iter().chain(self.cures.iter().map(|cure| cure.end));
        let ends = self.cures.iter().map(|cure| cure.start).chain([self.text.len()]);
        starts.zip(ends).map(|(start, end)| &self.text[start..end])
    }

    fn only_cure(text: String) -> Self {
        Self { cures: std::iter::once(0..text.len()).collect(), text: text.into() }
    }

    /// A cure that directly follows another continues it.
    fn concat(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut text = String::new();
        let mut cures: Vec<Range<usize>> = Vec::new();
        for part in parts {
            for cure in part.cures {
                let (start, end) = (text.len() + cure.start, text.len() + cure.end);
                match cures.last_mut() {
                    Some(last) if last.end == start => last.end = end,
                    _ => cures.push(start..end),
                }
            }
            text.push_str(&part.text);
        }
        Self { text: text.into(), cures: cures.into() }
    }
}

/// An observation without a cure.
impl<T: Into<Arc<str>>> From<T> for Explanation {
    fn from(observed: T) -> Self {
        Self { text: observed.into(), cures: Box::default() }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl fmt::Debug for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An observation can quote a host or a server, and so have any punctuation.
    #[test]
    fn the_parts_survive_context_and_joining() {
        let full = Explanation::clauses("is full. Really", "free memory").after("n1 ");
        let joined = Explanation::join(&[full, Explanation::from("n2 is down").followed_by("!")]);

        assert_eq!(joined.as_str(), "n1 is full. Really: free memory; n2 is down!");
        assert_eq!(joined.observed(), "n1 is full. Really; n2 is down!");
        assert_eq!(joined.cure().as_deref(), Some("free memory"));
    }

    #[test]
    fn a_further_cure_continues_the_first() {
        let full = Explanation::clauses("is full", "free memory").with_cure("Or wait");

        assert_eq!(full.as_str(), "is full: free memory. Or wait");
        assert_eq!(
            (full.observed(), full.cure()),
            ("is full".into(), Some("free memory. Or wait".into()))
        );
    }

    #[test]
    fn a_mask_reaches_every_part() {
        let masked = Explanation::sentences("secret", "Try secret")
            .masked(|text| text.replace("secret", "***").into());

        assert_eq!(masked, Explanation::sentences("***", "Try ***"));
    }
}
