//! The words of a request, as spans of the receive buffer: finding them copies nothing, and the
//! list of spans is reused from request to request.

use nodesync_base::values::steps;

/// The place of one word, in bytes from the start of its request. `u32` is enough because
/// `request_bytes_max` is checked before a span is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// The offset after its last byte.
    pub fn end(&self) -> usize {
        self.end as usize
    }

    /// The bytes `start..end` of a request.
    #[inline]
    pub fn new(start: usize, end: usize) -> Span {
        let narrow = |at| u32::try_from(at).expect("limits keep requests below 4 GiB");
        Span { start: narrow(start), end: narrow(end) }
    }

    /// The bytes of `request` in this span.
    pub fn of(self, request: &[u8]) -> &[u8] {
        &request[self.start as usize..self.end as usize]
    }
}

/// The words of one request: the command's name, then its arguments.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    request: &'a [u8],
    spans: &'a [Span],
}

impl<'a> Args<'a> {
    /// The words at `spans` of `request`.
    pub fn new(request: &'a [u8], spans: &'a [Span]) -> Args<'a> {
        Args { request, spans }
    }

    /// A request of these words, and their spans; `None` if it would be too long for spans.
    pub fn join(words: &[impl AsRef<[u8]>]) -> Option<(Vec<u8>, Vec<Span>)> {
        let (mut request, mut spans) = (Vec::new(), Vec::new());
        for word in words {
            let start = request.len();
            request.extend_from_slice(word.as_ref());
            u32::try_from(request.len()).ok()?;
            spans.push(Span::new(start, request.len()));
        }
        Some((request, spans))
    }

    /// A copy of the request up to its last word, and of the spans.
    pub fn to_owned(self) -> (Vec<u8>, Vec<Span>) {
        (self.request[..self.end()].to_vec(), self.spans.to_vec())
    }

    /// The offset after the last word.
    pub fn end(&self) -> usize {
        self.spans.last().map_or(0, Span::end)
    }

    /// The number of words, including the name.
    pub fn count(&self) -> usize {
        self.spans.len()
    }

    /// Word `index`; 0 is the name. Panics beyond the last word, so check the arity before.
    pub fn at(&self, index: usize) -> &'a [u8] {
        steps::count(1);
        self.spans[index].of(self.request)
    }

    /// The request without its first `words` words.
    pub fn behind(&self, words: usize) -> Args<'a> {
        Args { request: self.request, spans: &self.spans[words..] }
    }

    /// The words from `first` on.
    pub fn rest(&self, first: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let all = *self;
        (first.min(all.count())..all.count()).map(move |index| all.at(index))
    }

    /// True if word `index` is `word` in upper or lower case; `word` itself is in lower case.
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.at(index).eq_ignore_ascii_case(word.as_bytes())
    }
}
