//! The arguments of geo commands: coordinates, units, and the options of a search.

use nodesync_base::values::Score;
use nodesync_base::values::geo::{Area, Point, Unit};

use crate::prelude::*;

/// The key of a command that only reads it.
pub const SOURCE: KeySpec = key(1, "RO access");

/// What a search looks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeoQuery<'a> {
    pub centre: Centre<'a>,
    pub area: Area,
    /// The unit of the area, and of the distances in the result.
    pub unit: Unit,
    pub options: GeoOptions,
}

/// The centre of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Centre<'a> {
    /// Longitude and latitude.
    At(Score, Score),
    /// The position of this member, which must exist.
    Member(&'a [u8]),
}

/// Which members in the area a search returns, and what it returns with each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GeoOptions {
    pub count: Option<u64>,
    /// True if the search ends once it has found `count` members (ANY).
    pub takes_any: bool,
    /// True if the members are sorted by distance.
    pub is_sorted: bool,
    /// True if the farthest member comes first then.
    pub is_reversed: bool,
    /// Returns the distances, or stores them as scores.
    pub with_distance: bool,
    pub with_hash: bool,
    pub with_coordinates: bool,
    /// True for GEORADIUS and its relatives, whose notification has another name.
    pub is_older_form: bool,
    /// True if `count` chooses among members at the same distance as in Redis, and not by cells.
    pub has_redis_ties: bool,
}

borrowed_form!(struct GeoQuery<'a> { centre, area, unit, options });
borrowed_form!(enum Centre<'a> { 0 At(longitude, latitude), 1 Member(member) });

impl BorrowedForm<'_> for GeoOptions {
    fn encode(&self, out: &mut Vec<u8>) {
        self.count.encode(out);
        out.extend([self.takes_any, self.is_sorted, self.is_reversed].map(u8::from));
        out.extend([self.with_distance, self.with_hash, self.with_coordinates].map(u8::from));
        two_flags::encode([self.is_older_form, self.has_redis_ties], out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut options = GeoOptions {
            count: BorrowedForm::decode(reader)?,
            takes_any: reader.bool("flag")?,
            is_sorted: reader.bool("flag")?,
            is_reversed: reader.bool("flag")?,
            with_distance: reader.bool("flag")?,
            with_hash: reader.bool("flag")?,
            with_coordinates: reader.bool("flag")?,
            ..GeoOptions::default()
        };
        [options.is_older_form, options.has_redis_ties] = two_flags::decode(reader)?;
        Ok(options)
    }
}

/// The longitude and the latitude in the words `at` and `at + 1`.
pub fn point(args: Args<'_>, at: usize) -> Result<Point, Reply> {
    let degrees = |at| number(args.at(at), "ERR value is not a valid float").map(Score::get);
    let point @ Point { longitude, latitude } =
        Point { longitude: degrees(at)?, latitude: degrees(at + 1)? };
    let text = || format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
    point.is_on_map().then_some(point).ok_or_else(|| Reply::error(text()))
}

/// The centre in the words `at` and `at + 1`.
pub fn centre<'a>(args: Args<'_>, at: usize) -> Result<Centre<'a>, Reply> {
    let [longitude, latitude] = point(args, at)?.coordinates();
    Ok(Centre::At(longitude, latitude))
}

fn number(word: &[u8], error: &'static str) -> Result<Score, Reply> {
    Score::parse(word).ok_or_else(|| Reply::error(error))
}

/// The unit that a word names.
pub fn unit(word: &[u8]) -> Result<Unit, Reply> {
    let error = || Reply::error("ERR unsupported unit provided. please use M, KM, FT, MI");
    Unit::named(word).ok_or_else(error)
}

/// `radius unit`, from word `at` on.
pub fn circle(args: Args<'_>, at: usize) -> Result<(Area, Unit), Reply> {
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

/// `count (longitude latitude)...`, from word `at` on.
fn vertices(args: Args<'_>, at: usize) -> Result<Vec<[Score; 2]>, Reply> {
    let count = parse_integer(args.at(at)).and_then(|count| i32::try_from(count).ok());
    let count = count.ok_or_else(|| Reply::error("ERR invalid number of vertices"))?;
    if count < 3 || count as usize > (args.count() - at - 1) / 2 {
        return Err(Reply::error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"));
    }
    (0..count as usize)
        .map(|index| point(args, at + 1 + 2 * index).map(Point::coordinates))
        .collect()
}

/// The options that a command takes beside those of all searches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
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
pub struct Draft<'a> {
    pub centre: Option<Centre<'a>>,
    pub area: Option<(Area, Unit)>,
    pub options: GeoOptions,
    pub to: Option<&'a [u8]>,
    pub stores_distance: bool,
}

impl<'a> Draft<'a> {
    /// Reads the options from word `at` on. Returns the query; a destination is left in `to`.
    pub fn read(
        &mut self,
        args: Args<'a>,
        mut at: usize,
        form: Form,
    ) -> Result<GeoQuery<'a>, Reply> {
        while at < args.count() {
            at += 1 + self.take_option(args, at, form)?;
        }
        let Draft { centre, mut options, to, stores_distance, .. } = *self;
        let has_details = options.with_distance || options.with_hash || options.with_coordinates;
        if to.is_some() && has_details {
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
        let (area, unit) = self.area.take().ok_or_else(|| lacks("BYRADIUS and BYBOX"))?;
        if options.takes_any && options.count.is_none() {
            return Err(Reply::error("ERR the ANY argument requires COUNT argument"));
        }
        // COUNT without ANY wants the nearest members.
        options.has_redis_ties = options.count.is_some() && !options.takes_any;
        options.is_sorted |= options.has_redis_ties;
        options.with_distance |= stores_distance;
        Ok(GeoQuery { centre, area, unit, options })
    }

    /// Reads the option at word `at`. Returns the number of its values.
    fn take_option(&mut self, args: Args<'a>, at: usize, form: Form) -> Result<usize, Reply> {
        let is = |option, values| args.is(at, option) && at + values < args.count();
        let options = &mut self.options;
        let flags = [
            ("withdist", &mut options.with_distance),
            ("withhash", &mut options.with_hash),
            ("withcoord", &mut options.with_coordinates),
            ("any", &mut options.takes_any),
        ];
        if let Some((_, flag)) = flags.into_iter().find(|(name, _)| is(name, 0)) {
            *flag = true;
            return Ok(0);
        }
        // A later centre or area replaces one of the same kind only.
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let (old_centre, old_area) = (self.centre, self.area.as_ref().map(|(area, _)| area));
        // A polygon brings its own centre.
        let has_polygon = matches!(old_area, Some(Area::Polygon { .. }));
        let takes_polygon = has_polygon || old_centre.is_none() && old_area.is_none();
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
        } else if is_search && takes_polygon && is("bypolygon", 2) {
            let vertices = vertices(args, at + 1)?;
            let values = 1 + 2 * vertices.len();
            let [longitude, latitude] = Point::centre_of(&vertices).coordinates();
            self.centre = Some(Centre::At(longitude, latitude));
            self.area = Some((Area::Polygon { vertices }, Unit::Metres));
            values
        } else if !is_search || has_polygon {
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
