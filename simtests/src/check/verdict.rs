//! The verdict on a run.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Clean,
    /// A rule was broken.
    Fail { checker: String, text: String },
    /// The search for a linearization ran out of budget.
    Unknown(String),
    /// The simulator itself is wrong.
    Broken(String),
}
