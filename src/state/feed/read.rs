//! Reads the change feed in pages, oldest first.
//!
//! Invariant: a page contains every matching event between its start position and the position that it returns.

use std::ops::ControlFlow;

use super::{ROW_EVENTS, horizon};
use crate::reader::lists::PageLimits;
use crate::replica::{Replica, log_index_of};
use punctual_base::fault::Fault;
use punctual_model::feed::{FeedEvent, FeedPosition, FeedRow};
use punctual_model::retention::RetentionClass;
use punctual_store::keys::{self, HistoryKey};
use punctual_store::{Direction, Family, KeyRange, value};

/// A page of feed events, with the position to continue from.
#[derive(Clone, Debug)]
pub struct FeedPage {
    pub events: Vec<(FeedPosition, FeedEvent)>,
    /// The position to continue after. It covers every event examined, including those filtered out.
    pub next: FeedPosition,
    /// Whether the page stopped at a size limit before the end of the feed.
    pub is_truncated: bool,
}

/// The reason why the feed cannot be read from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedUnavailable {
    Off,
    /// The position is too old. Only events after this log index are retained.
    Before(u64),
    /// The position is in the future. The log ends at this index.
    Beyond(u64),
}

/// Reads the events after `after` for which `keep` returns true. Blocks on disk I/O.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn read(
    replica: &Replica,
    after: FeedPosition,
    mut size: PageLimits,
    keep: impl Fn(&FeedEvent) -> bool,
) -> Result<Result<FeedPage, FeedUnavailable>, Fault> {
    let state = replica.memory();
    let (oldest, newest) = (horizon(&state), log_index_of(&state));
    if state.feed.retention.is_none() {
        return Ok(Err(FeedUnavailable::Off));
    } else if after < FeedPosition::after(oldest) {
        return Ok(Err(FeedUnavailable::Before(oldest)));
    } else if after.log_index > newest {
        return Ok(Err(FeedUnavailable::Beyond(newest)));
    }
    let (view, stretches) = (replica.store().snapshot(), state.feed.stretches.clone());
    drop(state);
    let mut page = FeedPage {
        events: Vec::new(),
        next: after,
        is_truncated: false,
    };
    for stretch in stretches {
        let FeedPosition {
            log_index: token,
            event,
        } = page.next;
        if FeedPosition::after(stretch.last) <= page.next {
            continue;
        }
        let key = |token, first| {
            keys::events(RetentionClass(stretch.class), stretch.bucket, token, first)
        };
        let range = KeyRange::new(
            key(token, event - event % u32::from(ROW_EVENTS)),
            key(stretch.last, u32::MAX),
        );
        let mut taken = Ok(());
        view.scan(
            Family::History,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                taken = page.take(key, bytes, &mut size, &keep);
                match taken.is_err() || page.is_truncated {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            },
        )?;
        taken?;
        if page.is_truncated {
            return Ok(Ok(page));
        }
    }
    page.next = FeedPosition::after(newest);
    Ok(Ok(page))
}

impl FeedPage {
    fn take(
        &mut self,
        key: &[u8],
        bytes: &[u8],
        left: &mut PageLimits,
        keep: &impl Fn(&FeedEvent) -> bool,
    ) -> Result<(), Fault> {
        let key = HistoryKey::read(key)
            .ok_or_else(|| Fault::corrupt("a key in the change feed cannot be decoded"))?;
        let row: FeedRow = value::decode(bytes)?;
        for (found, event) in row.events.into_iter().zip(key.slot()..) {
            let position = FeedPosition {
                log_index: key.log_index(),
                event,
            };
            if position <= self.next {
                continue;
            }
            self.is_truncated = self.events.len() >= left.items || left.examined == 0;
            if self.is_truncated {
                break;
            }
            left.examined -= 1;
            self.next = position;
            if keep(&found) {
                self.events.push((position, found));
            }
        }
        Ok(())
    }
}
