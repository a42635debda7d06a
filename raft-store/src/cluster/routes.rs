//! Where each member is reached: at the address that the group has on record, or, where it answers there only, at the one
//! in this member's flags. So a group whose addresses have all changed finds itself again before it can record that.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::cluster::older_peer;
use crate::cluster::peer::link::{Link, Links, Purpose};
use crate::cluster::peer::proto;
use crate::status::MemberId;

/// See the module. Clones share what is known.
#[derive(Clone)]
pub(crate) struct Routes {
    links: Links,
    own: MemberId,
    /// The others by name, as in this member's flags.
    told: Arc<BTreeMap<String, String>>,
    places: Arc<Mutex<BTreeMap<MemberId, Place>>>,
}

#[derive(Clone, Debug, Default)]
struct Place {
    recorded: String,
    told: Option<String>,
    answered_as_told: bool,
    /// See [`older_peer`]. It is still met, which shows when it has been upgraded.
    is_shut_out: bool,
}

impl Place {
    fn address(&self) -> &str {
        match &self.told {
            Some(told) if self.answered_as_told || self.recorded.is_empty() => told,
            _ => &self.recorded,
        }
    }

    fn all(&self) -> Vec<String> {
        let told = self.told.iter().filter(|told| **told != self.recorded);
        std::iter::once(&self.recorded).chain(told).filter(|address| !address.is_empty()).cloned().collect()
    }
}

impl Routes {
    /// `told` has the other founding members, whose numbers follow from their names.
    pub(crate) fn new(links: Links, own: MemberId, told: BTreeMap<String, String>) -> Self {
        let place = |told: &String| Place { told: Some(told.clone()), ..Place::default() };
        let places =
            told.iter().map(|(name, address)| (crate::cluster::bootstrap::member_id(name), place(address))).collect();
        Self { links, own, told: Arc::new(told), places: Arc::new(Mutex::new(places)) }
    }

    /// The group's members are exactly these.
    pub(crate) fn set(&self, members: &[proto::Place]) {
        let mut places = self.places.lock();
        let mut known = std::mem::take(&mut *places);
        for member in members.iter().filter(|member| member.id != self.own) {
            let mut place = known.remove(&member.id).unwrap_or_default();
            place.recorded.clone_from(&member.address);
            place.told = self.told.get(&member.name).cloned().or(place.told);
            places.insert(member.id, place);
        }
        let used: Vec<String> = places.values().flat_map(Place::all).collect();
        self.links.keep(|address| used.iter().any(|used| used == address));
    }

    /// The log says so of one member.
    pub(crate) fn learn(&self, id: MemberId, address: &str) {
        let mut places = self.places.lock();
        address.clone_into(&mut places.entry(id).or_default().recorded);
    }

    /// Every other member with the addresses to look for it at, the likelier one first.
    pub(crate) fn others(&self) -> Vec<(MemberId, Vec<String>)> {
        self.places.lock().iter().map(|(id, place)| (*id, place.all())).collect()
    }

    /// A member was met at this address.
    pub(crate) fn answered(&self, id: MemberId, address: &str) {
        if let Some(place) = self.places.lock().get_mut(&id) {
            place.answered_as_told = place.recorded != address;
        }
    }

    /// Whether a member that has introduced itself may take part. One of an older release has no address from now on.
    pub(crate) fn accepts(&self, member: &proto::Member) -> bool {
        let is_older = older_peer::is_older(member);
        if let Some(place) = self.places.lock().get_mut(&member.id) {
            if is_older && !place.is_shut_out {
                tracing::error!(
                    "member {} runs a release before 0.3.0, and takes no part until it is upgraded",
                    member.name
                );
            }
            place.is_shut_out = is_older;
        }
        !is_older
    }

    pub(crate) fn is_shut_out(&self, id: MemberId) -> bool {
        self.places.lock().get(&id).is_some_and(|place| place.is_shut_out)
    }

    pub(crate) fn address(&self, id: MemberId) -> Option<String> {
        let places = self.places.lock();
        let place = places.get(&id).filter(|place| !place.is_shut_out)?;
        Some(place.address().to_owned()).filter(|address| !address.is_empty())
    }

    /// The one link for this purpose, if it is known where the member is.
    pub(crate) fn kept(&self, id: MemberId, purpose: Purpose) -> Option<Link> {
        self.address(id).map(|address| self.links.kept(&address, purpose))
    }

    pub(crate) fn links(&self) -> &Links {
        &self.links
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Clock;

    use super::*;
    use crate::Network;
    use crate::cluster::bootstrap::member_id;

    #[test]
    fn the_record_counts_unless_a_member_answers_elsewhere() {
        let told = BTreeMap::from([("b".to_owned(), "old-b:1".to_owned())]);
        let links = Links::new(Network::Grpc, None, "", Clock::real());
        let (routes, b) = (Routes::new(links, member_id("a"), told), member_id("b"));
        assert_eq!(routes.others(), [(b, vec!["old-b:1".to_owned()])]);
        let place = |id, name: &str, address: &str| proto::Place { id, name: name.into(), address: address.into() };
        routes.set(&[place(member_id("a"), "a", "a:1"), place(b, "b", "new-b:1"), place(7, "d", "d:1")]);
        assert_eq!(routes.address(b).unwrap(), "new-b:1");
        let both = vec!["new-b:1".to_owned(), "old-b:1".to_owned()];
        assert_eq!(
            routes.others().into_iter().collect::<BTreeMap<_, _>>(),
            [(b, both), (7, vec!["d:1".into()])].into()
        );
        routes.answered(b, "old-b:1");
        assert_eq!(routes.address(b).unwrap(), "old-b:1");
        routes.answered(b, "new-b:1");
        assert_eq!(routes.address(b).unwrap(), "new-b:1");
        routes.set(&[place(member_id("a"), "a", "a:1")]);
        assert_eq!(routes.address(b), None);
    }
}
