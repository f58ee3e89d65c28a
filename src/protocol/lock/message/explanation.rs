//! A text for people, whose observation and cure stay apart until it is printed.

use std::fmt;
use std::sync::Arc;

/// What was observed, and what to do about it. `Display` prints both. Not a public interface.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Explanation {
    whole: Arc<str>,
    /// `None` if there is no cure, so that the whole text is the observation.
    parts: Option<Box<Parts>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Parts {
    observed: String,
    cure: String,
}

impl Explanation {
    /// An observation, with a cure in sentences of its own.
    pub fn sentences(observed: impl Into<Self>, cure: impl fmt::Display) -> Self {
        observed.into().with_cure(". ", cure)
    }

    /// An observation, with a cure that follows it after a colon.
    pub fn clauses(observed: impl Into<Self>, cure: impl fmt::Display) -> Self {
        observed.into().with_cure(": ", cure)
    }

    /// Adds a cure, or more of one. `joint` is the punctuation before it.
    pub fn with_cure(self, joint: &str, cure: impl fmt::Display) -> Self {
        let whole = format!("{self}{joint}{cure}").into();
        let cure = match self.cure() {
            Some(earlier) => format!("{earlier}{joint}{cure}"),
            None => cure.to_string(),
        };
        Self { whole, parts: Some(Box::new(Parts { observed: self.observed().to_owned(), cure })) }
    }

    /// Puts `context` before the observation.
    pub fn after(&self, context: impl fmt::Display) -> Self {
        self.with_observation(|text| format!("{context}{text}"))
    }

    /// Adds `more` to the observation. In the whole text, it comes last.
    pub fn followed_by(&self, more: impl fmt::Display) -> Self {
        self.with_observation(|text| format!("{text}{more}"))
    }

    fn with_observation(&self, edit: impl Fn(&str) -> String) -> Self {
        let mut edited = Self { whole: edit(&self.whole).into(), parts: self.parts.clone() };
        if let Some(parts) = &mut edited.parts {
            parts.observed = edit(&parts.observed);
        }
        edited
    }

    /// Passes each part through `mask`, which hides secrets.
    pub fn masked(&self, mask: impl Fn(&str) -> Arc<str>) -> Self {
        let mut masked = self.with_observation(|text| mask(text).to_string());
        if let Some(parts) = &mut masked.parts {
            parts.cure = mask(&parts.cure).to_string();
        }
        masked
    }

    /// Several explanations as one, separated by semicolons.
    pub fn join(all: &[Self]) -> Self {
        let whole: Vec<_> = all.iter().map(Self::as_str).collect();
        let observed: Vec<_> = all.iter().map(Self::observed).collect();
        let cures: Vec<_> = all.iter().filter_map(Self::cure).collect();

        let parts = Parts { observed: observed.join("; "), cure: cures.join("; ") };
        Self { whole: whole.join("; ").into(), parts: (!cures.is_empty()).then(|| Box::new(parts)) }
    }

    pub fn observed(&self) -> &str {
        self.parts.as_ref().map_or(&self.whole, |parts| &parts.observed)
    }

    pub fn cure(&self) -> Option<&str> {
        Some(&self.parts.as_ref()?.cure)
    }

    /// The observation with its cure.
    pub fn as_str(&self) -> &str {
        &self.whole
    }
}

/// An observation without a cure.
impl<T: Into<Arc<str>>> From<T> for Explanation {
    fn from(observed: T) -> Self {
        Self { whole: observed.into(), parts: None }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.whole)
    }
}

impl fmt::Debug for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.whole, f)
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
        assert_eq!(joined.cure(), Some("free memory"));
    }

    #[test]
    fn a_mask_reaches_every_part() {
        let masked = Explanation::sentences("secret", "Try secret")
            .masked(|text| text.replace("secret", "***").into());

        assert_eq!(masked, Explanation::sentences("***", "Try ***"));
    }
}
