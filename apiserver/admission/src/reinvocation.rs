//! Who is asked a second time: a mutator that wants it, if somebody changed the object after it.

use quorate_api::object::Object;

/// The account of one family of mutators (the policies, the webhooks) over both rounds.
#[derive(Debug, Default)]
pub(crate) struct Reinvocation {
    rounds_ended: usize,
    /// Those that want a second call, in the order of their calls.
    willing: Vec<String>,
    /// So many of them, from the first, have not seen the latest change.
    outdated: usize,
    changed: bool,
    /// The object as the first round left it, if anybody cares what others make of it.
    left: Option<Object>,
}

impl Reinvocation {
    /// 0 or 1.
    pub(crate) fn round(&self) -> usize {
        self.rounds_ended
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.changed
    }

    pub(crate) fn begin(&mut self, object: &Object) {
        if self.left.take().is_some_and(|left| left != *object) {
            self.outdated = self.willing.len();
        }
    }

    pub(crate) fn is_due(&self, key: &str) -> bool {
        self.rounds_ended == 0 || self.willing[..self.outdated].iter().any(|own| own == key)
    }

    pub(crate) fn note(&mut self, key: &str, changed: bool, if_needed: bool) {
        if changed {
            (self.changed, self.outdated) = (true, self.willing.len());
        }
        if if_needed {
            self.willing.push(key.to_owned());
        }
    }

    pub(crate) fn end(&mut self, object: &Object) {
        self.left = (self.rounds_ended == 0 && self.outdated < self.willing.len()).then(|| object.clone());
        self.rounds_ended += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_willing_that_missed_a_change_are_due() {
        let due = |between: &str| {
            let (mut account, mut object) = (Reinvocation::default(), Object::default());
            object.set_name("same");
            account.note("early", false, true);
            account.note("unwilling", false, false);
            account.note("changer", true, true);
            account.end(&object);
            object.set_name(between);
            account.begin(&object);
            ["early", "unwilling", "changer", "never called"].map(|key| account.is_due(key))
        };
        assert_eq!(due("same"), [true, false, false, false]);
        assert_eq!(due("changed by a plugin"), [true, false, true, false]);
    }
}
