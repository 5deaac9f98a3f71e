//! The state of SUM, AVG and STDDEV.

use nodesync_base::codec::byte_form;

use super::sum::ExactSum;

/// The count and the sums of some numbers.
#[derive(Clone, Debug, Default)]
pub struct Moments {
    count: u64,
    /// The sum of the numbers that are not finite. It is 0, an infinity or NaN in any order.
    unbounded: f64,
    sum: ExactSum,
    /// Only STDDEV fills it.
    squares: ExactSum,
}

byte_form!(struct Moments { count, unbounded, sum, squares });

impl Moments {
    /// The bytes that it has allocated.
    pub fn size(&self) -> usize {
        self.sum.size() + self.squares.size()
    }

    /// Takes a number. [`Moments::deviation`] needs the squares of all.
    pub fn add(&mut self, number: f64, needs_square: bool) {
        self.count += 1;
        if !number.is_finite() {
            self.unbounded += number;
            return;
        }
        self.sum.add(number);
        if needs_square {
            self.squares.add_square(number);
        }
    }

    /// Takes the numbers of other moments.
    pub fn absorb(&mut self, other: &Moments) {
        self.count = self.count.saturating_add(other.count);
        self.unbounded += other.unbounded;
        self.sum.absorb(&other.sum);
        self.squares.absorb(&other.squares);
    }

    /// The sum of the numbers.
    pub fn sum(&self) -> f64 {
        self.divided_by(1)
    }

    /// Their mean; 0 if there are none.
    pub fn mean(&self) -> f64 {
        self.divided_by(self.count.max(1))
    }

    /// Their standard deviation as a sample.
    pub fn deviation(&self) -> f64 {
        if self.unbounded == 0.0 { self.sum.deviation(&self.squares, self.count) } else { f64::NAN }
    }

    fn divided_by(&self, divisor: u64) -> f64 {
        if self.unbounded == 0.0 { self.sum.divided_by(divisor as f64) } else { self.unbounded }
    }
}
