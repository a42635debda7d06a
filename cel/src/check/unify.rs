//! Inference: which types fit together, and what that says of those still unknown.

use crate::Type;

/// A type can double with every macro. What lies beyond so many parts counts as `dyn`.
const PARTS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Unknowns {
    solved: Vec<Option<Type>>,
    /// What the present attempt has overwritten.
    undo: Vec<(usize, Option<Type>)>,
}

impl Unknowns {
    pub(super) fn fresh(&mut self) -> Type {
        self.solved.push(None);
        Type::Unknown(self.solved.len() - 1)
    }

    /// With what is known so far.
    pub(super) fn resolve(&self, ty: &Type) -> Type {
        self.expand(ty, false, &mut 0)
    }

    /// With `dyn` for what is not known.
    pub(super) fn settle(&self, ty: &Type) -> Type {
        self.expand(ty, true, &mut 0)
    }

    fn expand(&self, ty: &Type, settles: bool, parts: &mut usize) -> Type {
        *parts += 1;
        match ty {
            _ if *parts > PARTS_MAX => Type::Dyn,
            Type::Unknown(index) => match &self.solved[*index] {
                Some(known) => self.expand(known, settles, parts),
                None if settles => Type::Dyn,
                None => ty.clone(),
            },
            _ => ty.with_parts(&mut |part| self.expand(part, settles, parts)),
        }
    }

    pub(super) fn fits(&mut self, given: &Type, wanted: &Type) -> bool {
        self.all_fit(std::slice::from_ref(given), std::slice::from_ref(wanted))
    }

    /// Learns nothing unless all fit.
    pub(super) fn all_fit(&mut self, given: &[Type], wanted: &[Type]) -> bool {
        let fit = given.iter().zip(wanted).all(|(given, wanted)| self.unify(given, wanted, &mut 0));
        for (index, before) in self.undo.drain(..).rev().filter(|_| !fit) {
            self.solved[index] = before;
        }
        fit
    }

    fn unify(&mut self, left: &Type, right: &Type, parts: &mut usize) -> bool {
        *parts += 1;
        match (left, right) {
            _ if *parts > PARTS_MAX || left == right => true,
            (other, Type::Unknown(index)) | (Type::Unknown(index), other) => {
                let learnt = match self.solved[*index].clone() {
                    Some(known) if self.unify(other, &known, parts) => wider(other, &known).clone(),
                    Some(_) => return false,
                    None => other.clone(),
                };
                let learnt = self.resolve(&learnt);
                if learnt != Type::Unknown(*index) {
                    self.undo.push((*index, self.solved[*index].replace(learnt)));
                }
                true
            }
            (Type::Dyn | Type::Faulty, _) | (_, Type::Dyn | Type::Faulty) | (Type::Of(_), Type::Of(_)) => true,
            (Type::Null, other) | (other, Type::Null) => {
                matches!(other, Type::Object(_) | Type::Named(_) | Type::Optional(_) | Type::Duration | Type::Timestamp)
            }
            (Type::List(left), Type::List(right)) | (Type::Optional(left), Type::Optional(right)) => {
                self.unify(left, right, parts)
            }
            (Type::Map(keys, left), Type::Map(others, right)) => {
                self.unify(keys, others, parts) && self.unify(left, right, parts)
            }
            _ => false,
        }
    }
}

/// Of two types that fit, the one that says less.
pub(super) fn wider<'a>(left: &'a Type, right: &'a Type) -> &'a Type {
    fn covers(left: &Type, right: &Type) -> bool {
        match (left, right) {
            (Type::Dyn | Type::Unknown(_), _) => true,
            (Type::List(left), Type::List(right)) | (Type::Optional(left), Type::Optional(right)) => {
                covers(left, right)
            }
            (Type::Map(keys, left), Type::Map(others, right)) => covers(keys, others) && covers(left, right),
            _ => left == right,
        }
    }
    if covers(left, right) { left } else { right }
}
