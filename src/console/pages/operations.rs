//! Renders the list of bulk operations, and the progress page of one operation.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::OperationState;
use punctual_wire::v1::Operation;

use super::{List, drawn, list};
use crate::frame::{Button, Frame};
use crate::show::{Mark, encoded};
use crate::visitor::{Refused, Visitor};

fn mark(operation: &Operation) -> Mark {
    Mark::named(match operation.state {
        OperationState::Running => "running",
        OperationState::Paused => "paused",
        OperationState::Done => "completed",
        OperationState::Aborted => "aborted",
    })
}

#[derive(Template)]
#[template(path = "operations.html")]
struct All<'a> {
    f: &'a Frame,
    list: List<(Operation, Mark)>,
}

pub(super) async fn all(visitor: &Visitor) -> Result<Reply, Refused> {
    let found: List<Operation> = list(visitor, "/v1/operations", &["tenant"], &[]).await?;
    let row = |operation: Operation| {
        let mark = mark(&operation);
        (operation, mark)
    };
    drawn(&All {
        f: &Frame::new(visitor, "Operations", "Operations")
            .await
            .every(5),
        list: found.map(row),
    })
}

#[derive(Template)]
#[template(path = "operation.html")]
struct One<'a> {
    f: &'a Frame,
    it: &'a Operation,
    mark: Mark,
    actions: Vec<Button>,
}

pub(super) async fn one(visitor: &Visitor, name: &str) -> Result<Reply, Refused> {
    let it: &Operation = &visitor
        .get(&format!("/v1/operations/{}", encoded(name)), &[])
        .await?;
    let calls: &[&str] = match it.state {
        OperationState::Running => &["pauseOperation", "abortOperation"],
        OperationState::Paused => &["resumeOperation", "abortOperation"],
        OperationState::Done | OperationState::Aborted => &[],
    };
    let every = if calls.is_empty() { 0 } else { 5 };
    drawn(&One {
        f: &Frame::new(visitor, "Operations", name).await.every(every),
        mark: mark(it),
        actions: calls
            .iter()
            .map(|call| visitor.button(call, &[("operation", name)]))
            .collect(),
        it,
    })
}
