//! The review kinds: created, answered in their status, and never stored.

use crate::Row;

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whose token it is.
    Token,
    /// Who asks.
    Myself,
    /// Whether a subject is authorized for an action.
    Access,
    /// The same, within a namespace.
    LocalAccess,
    /// Whether who asks may do something.
    SelfAccess,
    /// What who asks may do in a namespace.
    SelfRules,
}

impl Question {
    /// What the row's objects ask, if they are questions.
    pub fn of(row: &Row) -> Option<Self> {
        QUESTIONS.iter().find(|(group, plural, _)| row.is(group, plural)).map(|(_, _, question)| *question)
    }
}

pub const QUESTIONS: [(&str, &str, Question); 6] = [
    ("authentication.k8s.io", "selfsubjectreviews", Question::Myself),
    ("authentication.k8s.io", "tokenreviews", Question::Token),
    ("authorization.k8s.io", "localsubjectaccessreviews", Question::LocalAccess),
    ("authorization.k8s.io", "selfsubjectaccessreviews", Question::SelfAccess),
    ("authorization.k8s.io", "selfsubjectrulesreviews", Question::SelfRules),
    ("authorization.k8s.io", "subjectaccessreviews", Question::Access),
];
