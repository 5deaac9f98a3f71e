//! The replies of GEOPOS, GEOHASH and GEODIST, which show scores of members as places.

use crate::protocol::reply::Reply;
use crate::types::Outcome;
use crate::values::geo::{Point, Unit};

/// What a reply shows of places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlaceForm {
    /// Longitude and latitude of each.
    Coordinates,
    /// The geohash of each.
    Geohashes,
    /// The distance between two.
    Distance(Unit),
}

impl PlaceForm {
    /// The reply for the scores of members, of which some may be missing.
    pub(super) fn reply(self, scores: &[Outcome]) -> Reply {
        let mut places = scores.iter().map(|score| match score {
            Outcome::Score(score) => Some(Point::of_score(*score)),
            _ => None,
        });
        match self {
            PlaceForm::Coordinates => {
                let pair =
                    |place: Point| Reply::Array(place.coordinates().map(Reply::Double).into());
                Reply::Array(places.map(|place| place.map_or(Reply::NullArray, pair)).collect())
            }
            PlaceForm::Geohashes => {
                let hash = |place: Point| Reply::bulk(&place.geohash());
                Reply::Array(places.map(|place| place.map_or(Reply::Null, hash)).collect())
            }
            PlaceForm::Distance(unit) => {
                let both = places.next().flatten().zip(places.next().flatten());
                both.map_or(Reply::Null, |(from, to)| Reply::text(unit.show(from.distance(to))))
            }
        }
    }
}
