//! Pages of the change feed, oldest first.
//!
//! Callers: `api`. Invariant: a page holds every wanted event between the position that it was given and the one that it gives.

use std::ops::ControlFlow;

use super::{ROW_EVENTS, horizon};
use crate::reader::lists::Size;
use crate::replica::{Replica, token_of};
use punctual_base::fault::Fault;
use punctual_model::feed::{FeedEvent, FeedPosition, FeedRow};
use punctual_model::retention::RetentionClass;
use punctual_store::keys::{self, HistoryKey};
use punctual_store::{Direction, Family, KeyRange, value};

/// Events, and where to go on.
#[derive(Clone, Debug)]
pub struct FeedPage {
    pub events: Vec<(FeedPosition, FeedEvent)>,
    /// Behind the last event that was looked at, wanted or not.
    pub next: FeedPosition,
    /// It ended at a bound, not at the end of the feed.
    pub is_cut: bool,
}

/// Why the feed cannot go on from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missed {
    Off,
    /// Events are kept only behind this entry.
    Before(u64),
    /// The log ends at this entry.
    Beyond(u64),
}

/// The events behind `after` that `keep` wants. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn read(
    replica: &Replica,
    after: FeedPosition,
    mut size: Size,
    keep: impl Fn(&FeedEvent) -> bool,
) -> Result<Result<FeedPage, Missed>, Fault> {
    let state = replica.resident();
    let (oldest, newest) = (horizon(&state), token_of(&state));
    if state.feed.retention.is_none() {
        return Ok(Err(Missed::Off));
    } else if after < FeedPosition::after(oldest) {
        return Ok(Err(Missed::Before(oldest)));
    } else if after.token > newest {
        return Ok(Err(Missed::Beyond(newest)));
    }
    let (view, stretches) = (replica.store().snapshot(), state.feed.stretches.clone());
    drop(state);
    let mut page = FeedPage {
        events: Vec::new(),
        next: after,
        is_cut: false,
    };
    for stretch in stretches {
        let FeedPosition { token, event } = page.next;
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
                match taken.is_err() || page.is_cut {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            },
        )?;
        taken?;
        if page.is_cut {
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
        left: &mut Size,
        keep: &impl Fn(&FeedEvent) -> bool,
    ) -> Result<(), Fault> {
        let key = HistoryKey::read(key)
            .ok_or_else(|| Fault::corrupt("a key in the change feed cannot be decoded"))?;
        let row: FeedRow = value::decode(bytes)?;
        for (found, event) in row.events.into_iter().zip(key.slot()..) {
            let position = FeedPosition {
                token: key.token(),
                event,
            };
            if position <= self.next {
                continue;
            }
            self.is_cut = self.events.len() >= left.items || left.examined == 0;
            if self.is_cut {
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
