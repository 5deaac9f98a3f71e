//! From the clauses that a client wrote to processors, in which properties are columns.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::clauses::{Clause, Clauses, PROPERTIES_MAX, Reduce, bare, too_many_properties};
use super::grouping::Grouping;
use super::load::{FusedColumn, Origin};
use super::reducer::Reducer;
use super::rows::{Column, SortColumn, Window};
use crate::Error;
use crate::expression::{Expression, MATCHED_TERMS};
use crate::query::Query;
use crate::schema::Definition;
use crate::words::quoted;

/// The rows that SORTBY keeps without MAX and LIMIT, as in Redis.
const SORTED_ROWS_DEFAULT: usize = 10;

/// An expression, with the column of each of its properties.
#[derive(Clone, Debug)]
pub struct BoundExpression {
    pub expression: Expression,
    pub inputs: Vec<Column>,
}

/// A clause whose properties are resolved.
#[derive(Clone, Debug)]
pub enum Processor {
    Apply(BoundExpression, Column),
    Filter(BoundExpression),
    Group(Grouping),
    Window(Window),
    /// The nearest of the neighbours that the groups of the cluster have found.
    Nearest(Window),
}

impl Processor {
    /// The columns that it reads or writes in the rows that it takes.
    pub fn columns(&self) -> Vec<Column> {
        match self {
            Processor::Apply(bound, column) => [&bound.inputs[..], &[*column]].concat(),
            Processor::Filter(bound) => bound.inputs.clone(),
            Processor::Group(Grouping { by, reducers, .. }) => {
                by.iter().chain(reducers.iter().flat_map(|it| &it.inputs)).copied().collect()
            }
            Processor::Window(window) | Processor::Nearest(window) => {
                window.keys.iter().map(|key| key.column).collect()
            }
        }
    }

    /// Its type in FT.PROFILE.
    pub fn kind(&self) -> &'static str {
        match self {
            Processor::Apply(..) => "Projector",
            Processor::Filter(_) => "Filter",
            Processor::Group(_) => "Grouper",
            Processor::Window(window) if window.keys.is_empty() => "Pager/Limiter",
            Processor::Window(_) | Processor::Nearest(_) => "Sorter",
        }
    }

    /// True for APPLY and FILTER.
    pub fn takes_rows_alone(&self) -> bool {
        matches!(self, Processor::Apply(..) | Processor::Filter(_))
    }

    /// The reducers of a GROUPBY.
    pub fn reducers(&self) -> &[Reducer] {
        if let Processor::Group(grouping) = self { &grouping.reducers } else { &[] }
    }

    /// The window that it cuts.
    pub fn window(&self) -> Option<&Window> {
        match self {
            Processor::Window(window) | Processor::Nearest(window) => Some(window),
            _ => None,
        }
    }
}

/// A pipeline. All loads happen before its first processor: a document does not change on the way.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The origin of each column before the first GROUPBY; `None` for one that APPLY makes.
    pub origins: Vec<Option<Origin>>,
    pub processors: Vec<Processor>,
    /// The name of each column after the last processor; `None` for one that no reply shows.
    pub names: Vec<Option<Bytes>>,
    /// The column with the fields of `LOAD *`, if they reach the reply.
    pub all_fields: Option<Column>,
    /// True if the merge divides the scores by the highest one, directly after the barrier.
    pub normalizes_scores: bool,
}

struct Planner<'a> {
    definition: &'a Definition,
    dialect: u8,
    plan: Plan,
    columns: BTreeMap<Bytes, Column>,
    /// For a column before GROUPBY, the column to compute with, once that is known.
    operands: BTreeMap<Column, Column>,
    /// The processor of the last GROUPBY.
    grouping: Option<usize>,
    /// The processor of a SORTBY or LIMIT that no FILTER or GROUPBY follows yet.
    window: Option<usize>,
    has_sorted: bool,
    is_hybrid: bool,
}

impl Plan {
    /// Resolves the properties of the clauses.
    pub fn new(
        clauses: &Clauses<'_>,
        definition: &Definition,
        query: &Query,
        dialect: u8,
    ) -> Result<Plan, Error> {
        let mut planner = Planner::new(definition, dialect);
        for name in query.distance_names() {
            planner.load(name, Origin::Distance(name.clone()))?;
        }
        if let Query::Knn(knn) = query {
            // The distance of KNN is the first of the names.
            let keys = vec![SortColumn { column: 0, is_descending: false }];
            planner.plan.processors.push(Processor::Nearest(Window {
                keys,
                offset: 0,
                count: knn.k,
            }));
        }
        if clauses.adds_scores {
            planner.load(b"__score", Origin::Score)?;
        }
        planner.plan.normalizes_scores = clauses.adds_scores && clauses.normalizes_scores;
        if planner.plan.normalizes_scores && planner.plan.processors.is_empty() {
            // No clause may see a score before the highest one of all groups is known.
            planner.plan.processors.push(Processor::Window(Window::ALL));
        }
        planner.add_all(clauses)
    }

    /// The pipeline of FT.HYBRID. `aliases` name the scores of SEARCH, VSIM and COMBINE.
    pub fn of_fusion(
        clauses: &Clauses<'_>,
        definition: &Definition,
        dialect: u8,
        mut aliases: [Option<&[u8]>; 3],
    ) -> Result<Plan, Error> {
        let mut planner = Planner { is_hybrid: true, ..Planner::new(definition, dialect) };
        for _ in 0..=FusedColumn::Combined as Column {
            planner.new_column(None, None)?;
        }
        if let Some(name) = aliases.iter().flatten().find(|it| definition.field_id(it).is_some()) {
            let name = quoted(name);
            return Err(Error::new(format!("Property `{name}` already exists in schema")));
        }
        if !clauses.list.iter().any(|it| matches!(it, Clause::Load(_) | Clause::LoadAll)) {
            planner.load(b"__key", Origin::Key)?;
            aliases[2].get_or_insert(b"__score");
        }
        let scores = [FusedColumn::Text, FusedColumn::Similarity, FusedColumn::Combined];
        for (alias, score) in aliases.into_iter().zip(scores) {
            if let Some(name) = alias {
                planner.unique_column(name, Some(Origin::Fused(score)))?;
            }
        }
        planner.add_all(clauses)
    }

    /// True if it calls `matched_terms` for documents.
    pub fn needs_terms(&self) -> bool {
        self.origins.iter().any(|it| matches!(it, Some(Origin::MatchedTerms)))
    }
}

impl<'a> Planner<'a> {
    fn new(definition: &'a Definition, dialect: u8) -> Planner<'a> {
        Planner {
            definition,
            dialect,
            plan: Plan::default(),
            operands: BTreeMap::new(),
            columns: BTreeMap::new(),
            grouping: None,
            window: None,
            has_sorted: false,
            is_hybrid: false,
        }
    }

    fn add_all(mut self, clauses: &Clauses<'_>) -> Result<Plan, Error> {
        for (position, clause) in clauses.list.iter().enumerate() {
            self.add(clause, &clauses.list[position + 1..])?;
        }
        Ok(self.finish())
    }

    fn add(&mut self, clause: &Clause<'_>, later: &[Clause<'_>]) -> Result<(), Error> {
        match clause {
            Clause::LoadAll | Clause::Load(_) if self.grouping.is_some() => {
                return Err(Error::new("LOAD cannot be applied after projectors or reducers"));
            }
            Clause::LoadAll if self.plan.all_fields.is_some() => {}
            Clause::LoadAll => {
                self.plan.all_fields =
                    Some(self.new_column(None, Some(Origin::All(self.dialect)))?);
            }
            Clause::Load(fields) => {
                for (field, name) in fields {
                    // The distances and the score are properties, although no document has them.
                    let origin = match self.origin_of(field) {
                        Some(origin @ (Origin::Distance(_) | Origin::Score | Origin::Fused(_))) => {
                            origin.clone()
                        }
                        _ if let Some(origin) = self.reserved(field) => origin,
                        _ => Origin::named(field, self.definition, self.dialect),
                    };
                    self.load(name, origin)?;
                }
            }
            Clause::Apply(expression, name) => {
                let bound = self.bind(expression)?;
                let column = match self.columns.get(*name) {
                    Some(column) => *column,
                    None => self.named_column(name, None)?,
                };
                self.operands.insert(column, column);
                self.plan.processors.push(Processor::Apply(bound, column));
            }
            Clause::Filter(expression) => {
                let bound = self.bind(expression)?;
                self.plan.processors.push(Processor::Filter(bound));
                self.window = None;
            }
            Clause::GroupBy(by, reducers) => self.group(by, reducers)?,
            Clause::SortBy(keys, max) => self.sort(keys, *max, later)?,
            &Clause::Limit { offset, count } => {
                // As in Redis, the last LIMIT or MAX of a sort counts.
                match self.window.map(|processor| &mut self.plan.processors[processor]) {
                    Some(Processor::Window(window)) => {
                        (window.offset, window.count) = (offset, count)
                    }
                    _ => self.push_window(Window { keys: Vec::new(), offset, count }),
                }
            }
        }
        Ok(())
    }

    fn sort(
        &mut self,
        names: &[(&[u8], bool)],
        max: Option<usize>,
        later: &[Clause<'_>],
    ) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_sorted, true) {
            return Err(Error::new(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step",
            ));
        }
        let mut keys = Vec::new();
        for &(name, is_descending) in names {
            let column = self.operand(name, "Property `{}` not loaded nor in schema")?;
            keys.push(SortColumn { column, is_descending });
        }
        let mut before_grouping = later.iter().take_while(|it| !matches!(it, Clause::GroupBy(..)));
        let has_limit = before_grouping.any(|clause| matches!(clause, Clause::Limit { .. }));
        // Redis sorts first also where LIMIT stands before SORTBY, and clients write that.
        let (offset, count) =
            match self.window.map(|processor| self.plan.processors.remove(processor)) {
                Some(Processor::Window(limit)) => (limit.offset, limit.count),
                _ => (0, if has_limit { usize::MAX } else { SORTED_ROWS_DEFAULT }),
            };
        self.push_window(Window { keys, offset, count: max.unwrap_or(count) });
        Ok(())
    }

    fn push_window(&mut self, window: Window) {
        self.window = Some(self.plan.processors.len());
        self.plan.processors.push(Processor::Window(window));
    }

    fn group(&mut self, by: &[&[u8]], reduces: &[Reduce<'_>]) -> Result<(), Error> {
        let mut grouping = Grouping { by: Vec::new(), reducers: Vec::new(), width: 0 };
        let mut names = Vec::new();
        for name in by {
            grouping.by.push(self.column(name, "No such property `{}`")?);
            names.push(name.to_vec());
        }
        for Reduce { function, arguments, alias } in reduces {
            grouping.reducers.push(Reducer::parse(function, arguments, &mut |name| {
                self.operand(bare(name), "Property `{}` not present in document or pipeline")
            })?);
            names.push(alias.map_or_else(|| generated_alias(function, arguments), <[u8]>::to_vec));
        }
        self.close_columns();
        self.grouping = Some(self.plan.processors.len());
        self.plan.processors.push(Processor::Group(grouping));
        self.plan.names.clear();
        self.columns.clear();
        (self.plan.all_fields, self.window, self.has_sorted) = (None, None, false);
        for name in names {
            self.unique_column(&name, None)?;
        }
        Ok(())
    }

    /// Tells the last GROUPBY how many columns the clauses after it need.
    fn close_columns(&mut self) {
        if let Some(Processor::Group(grouping)) =
            self.grouping.map(|it| &mut self.plan.processors[it])
        {
            grouping.width = self.plan.names.len();
        }
    }

    fn bind(&mut self, expression: &Expression) -> Result<BoundExpression, Error> {
        let inputs = (expression.properties().iter())
            .map(|name| match &name[..] {
                MATCHED_TERMS => self.new_column(None, Some(Origin::MatchedTerms)),
                name => self.operand(name, "Property `{}` not loaded nor in pipeline"),
            })
            .collect::<Result<_, _>>()?;
        Ok(BoundExpression { expression: expression.clone(), inputs })
    }

    /// The column of a property. A field of the schema needs no LOAD, and after `LOAD *` no other
    /// field does. `refusal` has `{}` in the place of the name.
    fn column(&mut self, name: &[u8], refusal: &str) -> Result<Column, Error> {
        if let Some(column) = self.columns.get(name) {
            return Ok(*column);
        }
        let origin = match (self.grouping, self.plan.all_fields) {
            (Some(_), _) => None,
            _ if let Some(origin) = self.reserved(name) => Some(origin),
            (None, Some(_)) => Some(Origin::named(name, self.definition, self.dialect)),
            (None, None) => Origin::implied(name, self.definition, self.dialect),
        };
        let origin = origin.ok_or_else(|| Error::new(refusal.replace("{}", &quoted(name))))?;
        self.named_column(name, Some(origin))
    }

    /// The column with the value of a property for an expression, a sort or a reducer.
    fn operand(&mut self, name: &[u8], refusal: &str) -> Result<Column, Error> {
        let column = self.column(name, refusal)?;
        if self.grouping.is_some() {
            return Ok(column);
        }
        if let Some(operand) = self.operands.get(&column) {
            return Ok(*operand);
        }
        let origin = self.origin_of(name).and_then(|it| it.operand(self.definition));
        let operand = if origin.is_some() { self.new_column(None, origin)? } else { column };
        self.operands.insert(column, operand);
        Ok(operand)
    }

    /// The origin of a name that FT.HYBRID reserves, unless the schema has such a field.
    fn reserved(&self, name: &[u8]) -> Option<Origin> {
        let column = match name {
            b"__score" | b"__combined_score" => FusedColumn::Combined,
            b"vector_distance" => FusedColumn::Distance,
            _ => return None,
        };
        let is_reserved = self.is_hybrid && self.definition.field_id(name).is_none();
        is_reserved.then_some(Origin::Fused(column))
    }

    fn origin_of(&self, name: &[u8]) -> Option<&Origin> {
        self.plan.origins[*self.columns.get(name)?].as_ref()
    }

    /// As in Redis, a load never replaces a property that the row has already.
    fn load(&mut self, name: &[u8], origin: Origin) -> Result<(), Error> {
        if !self.columns.contains_key(name) {
            self.named_column(name, Some(origin))?;
        }
        Ok(())
    }

    fn unique_column(&mut self, name: &[u8], origin: Option<Origin>) -> Result<Column, Error> {
        if self.columns.contains_key(name) {
            let name = quoted(name);
            return Err(Error::new(format!("Property `{name}` specified more than once")));
        }
        self.named_column(name, origin)
    }

    fn named_column(&mut self, name: &[u8], origin: Option<Origin>) -> Result<Column, Error> {
        let name = Bytes::copy_from_slice(name);
        let column = self.new_column(Some(name.clone()), origin)?;
        self.columns.insert(name, column);
        Ok(column)
    }

    fn new_column(&mut self, name: Option<Bytes>, origin: Option<Origin>) -> Result<Column, Error> {
        if self.plan.names.len() == PROPERTIES_MAX {
            return Err(too_many_properties());
        }
        if self.grouping.is_none() {
            self.plan.origins.push(origin);
        }
        self.plan.names.push(name);
        Ok(self.plan.names.len() - 1)
    }

    fn finish(mut self) -> Plan {
        self.close_columns();
        // A window overtakes each APPLY that it does not sort by, which then sees fewer rows.
        let processors = &mut self.plan.processors;
        for mut position in 1..processors.len() {
            while let [.., Processor::Apply(_, column), Processor::Window(window)] =
                &processors[..=position]
                && window.keys.iter().all(|key| key.column != *column)
            {
                processors.swap(position - 1, position);
                position -= 1;
            }
        }
        self.plan
    }
}

/// The name that Redis gives to a reducer without AS, such as `__generated_aliassumprice`.
fn generated_alias(function: &[u8], arguments: &[&[u8]]) -> Vec<u8> {
    let arguments: Vec<&[u8]> = arguments.iter().map(|word| bare(word)).collect();
    [b"__generated_alias", function, &arguments.join(&b',')].concat().to_ascii_lowercase()
}
