//! A plan as its user reads it.

use std::collections::BTreeMap;
use std::fmt;

use quorate_terminal::escape;

use super::{Action, Plan};

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left_out = BTreeMap::<&str, BTreeMap<&str, usize>>::new();
        for step in &self.steps {
            let mut count = |why| *left_out.entry(why).or_default().entry(&step.wanted.resource.kind).or_default() += 1;
            match &step.action {
                Action::Create => writeln!(f, "create {}", step.wanted)?,
                Action::Update(lines) => writeln!(f, "update {}\n    {}", step.wanted, lines.join("\n    "))?,
                Action::Hold => writeln!(f, "hold back {}", step.wanted)?,
                Action::Keep if step.volume.is_some() => writeln!(f, "bind {}", step.wanted)?,
                Action::Keep => count("they exist"),
                Action::Skip(why) => count(why),
            }
        }
        for (why, kinds) in left_out {
            let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
            writeln!(f, "left out, since {why}: {}", kinds.join(", "))?;
        }

        writeln!(f)?;
        for warning in &self.warnings {
            writeln!(f, "{}", escape::line(warning))?;
        }
        for step in &self.steps {
            for note in &step.notes {
                writeln!(f, "{}: {}", step.wanted, escape::line(note))?;
            }
        }
        writeln!(f, "The data in volumes is not rolled back. Newer objects are not deleted.")
    }
}
