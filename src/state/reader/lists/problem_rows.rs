//! Visits a part of the problem index in one scan, without holding the state lock.

use std::ops::ControlFlow;

use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_store::keys::{self, ProblemRow};
use punctual_store::value::{self, StoredRow};
use punctual_store::{Direction, Family, KeyRange};

impl ListReader {
    /// Lists the names of up to `max` rows of type `kind` in a tenant's problem index. Only names that start with
    /// `beginning` are listed, and that prefix is stripped from the returned names and cursor. `after` is the previous
    /// page's cursor.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn problem_names(
        &self,
        (tenant, kind): (TenantNo, ProblemRow),
        beginning: &str,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<ListPage<String>, Fault> {
        let prefix = keys::problem(tenant, kind, beginning);
        let from = ScanStart::after(after);
        let (rows, is_last) = self.chunk(Family::Live, &prefix, from, max, |_| ())?;
        let names = rows.iter().map(|it| String::from_utf8_lossy(&it.0));
        Ok(ListPage {
            items: names.map(String::from).collect(),
            next: rows.last().filter(|_| !is_last).map(|it| it.0.clone()),
            bytes: 0,
        })
    }

    /// Calls `visit` with the name and value of each of a tenant's problem index rows of one kind.
    ///
    /// # Errors
    /// [`Fault::Storage`], [`Fault::Corrupt`], or the first error of `visit`.
    pub fn each_problem_row<T: StoredRow>(
        &self,
        tenant: TenantNo,
        kind: ProblemRow,
        mut visit: impl FnMut(&str, T) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.each_problem_entry(tenant, kind, |name, bytes| {
            visit(name, value::decode(bytes)?)
        })
    }

    /// Like [`Self::each_problem_row`], but does not decode the value. Many kinds of rows have no
    /// value.
    ///
    /// # Errors
    /// [`Fault::Storage`], or the first error of `visit`.
    pub fn each_problem_entry(
        &self,
        tenant: TenantNo,
        kind: ProblemRow,
        mut visit: impl FnMut(&str, &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let (prefix, mut result) = (keys::problem(tenant, kind, ""), Ok(()));
        let range = KeyRange::prefix(&prefix);
        self.view.scan(
            Family::Live,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                let name = String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default());
                result = visit(&name, bytes);
                match result {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            },
        )?;
        result
    }
}
