//! `math.random` and `math.randomseed`.

use mlua::{Error, Result};

use super::{Args, Library};
use crate::random::Random;

/// Adds the two functions to `math`.
pub(super) fn install(math: &mut Library<'_, '_>) -> Result<()> {
    math.add("random", |args| args.push_number(random(args)?))?;
    math.add("randomseed", |args| {
        args.run.random.set(Random::seeded(args.integer(0)? as u32));
        Ok(())
    })
}

fn random(args: &Args<'_, '_>) -> Result<f64> {
    let mut generator = args.run.random.get();
    let fraction = generator.next();
    args.run.random.set(generator);
    let (low, high) = match args.count() {
        0 => return Ok(fraction),
        1 => (1.0, args.integer(0)? as f64),
        2 => (args.integer(0)? as f64, args.integer(1)? as f64),
        _ => return Err(Error::runtime("wrong number of arguments")),
    };
    if low > high {
        return Err(args.bad(args.count() - 1, "interval is empty"));
    }
    Ok((fraction * (high - low + 1.0)).floor() + low)
}
