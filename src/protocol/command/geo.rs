//! Commands on places: from arguments to a [`Command`]. Only searches are operations of their own.
//! The others set or get scores, which the session converts.

use crate::protocol::args::Args;
use crate::protocol::command::collections::{edit, integer};
use crate::protocol::command::errors::{excerpt, syntax_error};
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::places::PlaceForm;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{
    Centre, CollectionEdit, Command, Computed, Formula, GeoOptions, GeoSearch, Query, ScoredWhen,
};
use crate::values::geo::{Area, Point, Unit};
use crate::values::{Kind, Score};

/// The options that a command takes beside those of all searches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// STORE and STOREDIST, each with a key.
    Radius,
    /// None.
    RadiusReadOnly,
    /// Centre and area.
    Search,
    /// Centre, area and STOREDIST.
    SearchStore,
}

/// The arguments of a search so far.
#[derive(Default)]
struct Draft<'a> {
    centre: Option<Centre<'a>>,
    area: Option<(Area, Unit)>,
    options: GeoOptions,
    to: Option<&'a [u8]>,
    stores_distance: bool,
}

/// The place in the words `at` and `at + 1`.
fn point(args: Args<'_>, at: usize) -> Result<Point, Reply> {
    let degrees = |at| number(args.at(at), "ERR value is not a valid float").map(Score::get);
    let point @ Point { longitude, latitude } =
        Point { longitude: degrees(at)?, latitude: degrees(at + 1)? };
    let text = || format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
    point.is_on_map().then_some(point).ok_or_else(|| Reply::error(text()))
}

fn centre<'a>(args: Args<'_>, at: usize) -> Result<Centre<'a>, Reply> {
    let [longitude, latitude] = point(args, at)?.coordinates();
    Ok(Centre::At(longitude, latitude))
}

fn number(word: &[u8], error: &'static str) -> Result<Score, Reply> {
    Score::parse(word).ok_or_else(|| Reply::error(error))
}

fn unit(word: &[u8]) -> Result<Unit, Reply> {
    let error = || Reply::error("ERR unsupported unit provided. please use M, KM, FT, MI");
    Unit::named(word).ok_or_else(error)
}

/// `radius unit`, from word `at` on.
fn circle(args: Args<'_>, at: usize) -> Result<(Area, Unit), Reply> {
    let radius = number(args.at(at), "ERR need numeric radius")?;
    if radius.get() < 0.0 {
        return Err(Reply::error("ERR radius cannot be negative"));
    }
    Ok((Area::Circle { radius }, unit(args.at(at + 1))?))
}

/// `width height unit`, from word `at` on.
fn rectangle(args: Args<'_>, at: usize) -> Result<(Area, Unit), Reply> {
    let width = number(args.at(at), "ERR need numeric width")?;
    let height = number(args.at(at + 1), "ERR need numeric height")?;
    if width.get() < 0.0 || height.get() < 0.0 {
        return Err(Reply::error("ERR height or width cannot be negative"));
    }
    Ok((Area::Rectangle { width, height }, unit(args.at(at + 2))?))
}

/// `GEOADD key [NX|XX] [CH] longitude latitude member …`
pub fn geoadd(args: Args<'_>) -> Parsed<'_> {
    let is_option = |at: &usize| ["nx", "xx", "ch"].iter().any(|option| args.is(*at, option));
    let first = 2 + (2..args.count()).take_while(is_option).count();
    let has = |option| (2..first).any(|at| args.is(at, option));
    let when = ScoredWhen { absent: has("nx"), present: has("xx"), ..ScoredWhen::default() };
    let words = args.count() - first;
    if words == 0 || !words.is_multiple_of(3) || when.absent && when.present {
        return Err(syntax_error());
    }
    let member = |at| Ok((point(args, at)?.score(), args.at(at + 2)));
    let members = (first..args.count()).step_by(3).map(member).collect::<Result<_, Reply>>()?;
    let (counts_changes, increments) = (has("ch"), false);
    edit(args, CollectionEdit::SetScores { members, when, counts_changes, increments })
}

/// The scores of some members, shown in this form.
fn scores<'a>(args: Args<'a>, count: usize, form: PlaceForm) -> Parsed<'a> {
    let query = Query::GetMany { names: args.rest(2).take(count).collect() };
    parsed(
        Command::Query { key: args.at(1), kind: Kind::SortedSet, query },
        ReplyShape::Places(form),
    )
}

/// `GEOPOS key [member …]`
pub fn geopos(args: Args<'_>) -> Parsed<'_> {
    scores(args, usize::MAX, PlaceForm::Coordinates)
}

/// `GEOHASH key [member …]`
pub fn geohash(args: Args<'_>) -> Parsed<'_> {
    scores(args, usize::MAX, PlaceForm::Geohashes)
}

/// `GEODIST key member1 member2 [unit]`
pub fn geodist(args: Args<'_>) -> Parsed<'_> {
    let unit = match args.count() {
        4 => Unit::Metres,
        5 => unit(args.at(4))?,
        _ => return Err(syntax_error()),
    };
    scores(args, 2, PlaceForm::Distance(unit))
}

/// `GEORADIUS key longitude latitude radius unit [option …]`
pub fn georadius(args: Args<'_>) -> Parsed<'_> {
    around(args, centre(args, 2)?, 4, Form::Radius)
}

/// `GEORADIUS_RO`: the same without STORE and STOREDIST.
pub fn georadius_ro(args: Args<'_>) -> Parsed<'_> {
    around(args, centre(args, 2)?, 4, Form::RadiusReadOnly)
}

/// `GEORADIUSBYMEMBER key member radius unit [option …]`
pub fn georadiusbymember(args: Args<'_>) -> Parsed<'_> {
    around(args, Centre::Member(args.at(2)), 3, Form::Radius)
}

/// `GEORADIUSBYMEMBER_RO`: the same without STORE and STOREDIST.
pub fn georadiusbymember_ro(args: Args<'_>) -> Parsed<'_> {
    around(args, Centre::Member(args.at(2)), 3, Form::RadiusReadOnly)
}

/// One of the older searches, whose radius is word `at`.
fn around<'a>(args: Args<'a>, centre: Centre<'a>, at: usize, form: Form) -> Parsed<'a> {
    let options = GeoOptions { is_older_form: true, ..GeoOptions::default() };
    let (centre, area) = (Some(centre), Some(circle(args, at)?));
    Draft { centre, area, options, ..Draft::default() }.finish(args, (1, at + 2), form)
}

/// `GEOSEARCH key <FROMMEMBER …|FROMLONLAT …> <BYRADIUS …|BYBOX …> [option …]`
pub fn geosearch(args: Args<'_>) -> Parsed<'_> {
    Draft::default().finish(args, (1, 2), Form::Search)
}

/// `GEOSEARCHSTORE destination source …`: the same with STOREDIST.
pub fn geosearchstore(args: Args<'_>) -> Parsed<'_> {
    Draft { to: Some(args.at(1)), ..Draft::default() }.finish(args, (2, 3), Form::SearchStore)
}

impl<'a> Draft<'a> {
    /// The search in the key at word `key`, with the options from word `at` on.
    fn finish(mut self, args: Args<'a>, (key, mut at): (usize, usize), form: Form) -> Parsed<'a> {
        while at < args.count() {
            at += 1 + self.take_option(args, at, form)?;
        }
        let Draft { centre, area, mut options, to, stores_distance } = self;
        if to.is_some() && (options.with_distance || options.with_hash || options.with_place) {
            let name =
                if form == Form::Radius { "STORE option in GEORADIUS" } else { "GEOSEARCHSTORE" };
            return Err(Reply::error(format!(
                "ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let lacks = |options| {
            let name = excerpt(args.at(0));
            Reply::error(format!("ERR exactly one of {options} can be specified for {name}"))
        };
        let centre = centre.ok_or_else(|| lacks("FROMMEMBER or FROMLONLAT"))?;
        let (area, unit) = area.ok_or_else(|| lacks("BYRADIUS and BYBOX"))?;
        if options.takes_any && options.count.is_none() {
            return Err(Reply::error("ERR the ANY argument requires COUNT argument"));
        }
        // COUNT without ANY wants the nearest members.
        options.is_sorted |= options.count.is_some() && !options.takes_any;
        options.with_distance |= stores_distance;
        let formula = Formula::Search(GeoSearch { centre, area, unit, options });
        let computed = Computed { from: vec![args.at(key)], to, formula };
        parsed(Command::Computed(computed.into()), ReplyShape::Plain)
    }

    /// Reads the option at word `at`. Returns the number of its values.
    fn take_option(&mut self, args: Args<'a>, at: usize, form: Form) -> Result<usize, Reply> {
        let is = |option, values| args.is(at, option) && at + values < args.count();
        let options = &mut self.options;
        let flags = [
            ("withdist", &mut options.with_distance),
            ("withhash", &mut options.with_hash),
            ("withcoord", &mut options.with_place),
            ("any", &mut options.takes_any),
        ];
        if let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(name, 0)) {
            *flag = true;
            return Ok(0);
        }
        // A later centre or area replaces one of the same kind only.
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let (old_centre, old_area) = (self.centre, self.area.map(|(area, _)| area));
        Ok(if is("asc", 0) || is("desc", 0) {
            (options.is_sorted, options.is_reversed) = (true, is("desc", 0));
            0
        } else if is("count", 1) {
            let count = u64::try_from(integer(args.at(at + 1))?).ok().filter(|count| *count > 0);
            options.count = Some(count.ok_or_else(|| Reply::error("ERR COUNT must be > 0"))?);
            1
        } else if form == Form::Radius && (is("store", 1) || is("storedist", 1)) {
            (self.to, self.stores_distance) = (Some(args.at(at + 1)), is("storedist", 1));
            1
        } else if form == Form::SearchStore && is("storedist", 0) {
            self.stores_distance = true;
            0
        } else if !is_search {
            return Err(syntax_error());
        } else if is("frommember", 1) && !matches!(old_centre, Some(Centre::At(..))) {
            self.centre = Some(Centre::Member(args.at(at + 1)));
            1
        } else if is("fromlonlat", 2) && !matches!(old_centre, Some(Centre::Member(_))) {
            self.centre = Some(centre(args, at + 1)?);
            2
        } else if is("byradius", 2) && !matches!(old_area, Some(Area::Rectangle { .. })) {
            self.area = Some(circle(args, at + 1)?);
            2
        } else if is("bybox", 3) && !matches!(old_area, Some(Area::Circle { .. })) {
            self.area = Some(rectangle(args, at + 1)?);
            3
        } else {
            return Err(syntax_error());
        })
    }
}
