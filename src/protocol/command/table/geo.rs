//! Rows of the commands on places.

use crate::protocol::command::geo;
use crate::protocol::command::key_spec::{KeySpec, OptionValue, behind, key};
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use Handler::Store;

const SOURCE: KeySpec = key(1, "RO access");

/// The destination behind an option of GEORADIUS, whose options begin at word `from`.
const fn stored(name: &'static str, from: usize) -> KeySpec {
    let values = &[("count", 1), ("store", 1), ("storedist", 1)];
    behind(OptionValue { name, from, values }, "OW update")
}

#[rustfmt::skip]
pub static GEO: &[CommandSpec] = &[
    spec("geoadd", -5, "write denyoom", &[key(1, "RW update")], Store(geo::geoadd), "geo",
        "Adds members with their places to a sorted set.")
        .syntax("key [NX|XX] [CH] (longitude=double latitude=double member)..."),
    spec("geodist", -4, "readonly", &[SOURCE], Store(geo::geodist), "geo",
        "Returns the distance between two members.").syntax("key member1 member2 [M|KM|FT|MI]"),
    spec("geohash", -2, "readonly", &[SOURCE], Store(geo::geohash), "geo",
        "Returns the places of members as geohashes.").syntax("key [member...]"),
    spec("geopos", -2, "readonly", &[SOURCE], Store(geo::geopos), "geo",
        "Returns the longitudes and latitudes of members.").syntax("key [member...]"),
    spec("georadius", -6, "write denyoom movablekeys",
        &[SOURCE, stored("store", 6), stored("storedist", 6)], Store(geo::georadius), "geo",
        "Returns or stores the members within a distance from a place.")
        .syntax("key longitude=double latitude=double radius=double <M|KM|FT|MI> [WITHCOORD] \
            [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"),
    spec("georadius_ro", -6, "readonly", &[SOURCE], Store(geo::georadius_ro), "geo",
        "Returns the members within a distance from a place.")
        .syntax("key longitude=double latitude=double radius=double <M|KM|FT|MI> [WITHCOORD] \
            [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]"),
    spec("georadiusbymember", -5, "write denyoom movablekeys",
        &[SOURCE, stored("store", 5), stored("storedist", 5)], Store(geo::georadiusbymember), "geo",
        "Returns or stores the members within a distance from a member.")
        .syntax("key member radius=double <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
            [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"),
    spec("georadiusbymember_ro", -5, "readonly", &[SOURCE], Store(geo::georadiusbymember_ro), "geo",
        "Returns the members within a distance from a member.")
        .syntax("key member radius=double <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
            [COUNT count [ANY]] [ASC|DESC]"),
    spec("geosearch", -7, "readonly", &[SOURCE], Store(geo::geosearch), "geo",
        "Returns the members within a circle or a box.")
        .syntax("key <FROMMEMBER member|FROMLONLAT longitude=double latitude=double> \
            <BYRADIUS radius=double <M|KM|FT|MI>|BYBOX width=double height=double <M|KM|FT|MI>> \
            [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"),
    spec("geosearchstore", -8, "write denyoom", &[key(1, "OW update"), key(2, "RO access")],
        Store(geo::geosearchstore), "geo", "Stores the members within a circle or a box.")
        .syntax("destination source \
            <FROMMEMBER member|FROMLONLAT longitude=double latitude=double> \
            <BYRADIUS radius=double <M|KM|FT|MI>|BYBOX width=double height=double <M|KM|FT|MI>> \
            [ASC|DESC] [COUNT count [ANY]] [STOREDIST]"),
];
