//! Verifies the stored audit log against its hash chain, one page at a time, in key order. Each link must have all its
//! records and follow the previous link, the last link must be the head, and each record must be in its link.
//!
//! Invariants:
//! 1. Damage is reported as an item in the page, never as an error.
//! 2. Records written after the first page was read are skipped.

use serde::{Deserialize, Serialize};

use super::{class, extend_chain};
use crate::history::{first_row, kept_range, past_its_tag, watermark};
use crate::reader::lists::{ListPage, PageLimits};
use punctual_base::fault::Fault;
use punctual_base::record::{self, Format};
use punctual_model::cluster::ClusterState;
use punctual_model::history::{AuditLink, AuditRecord, ChainPoint};
use punctual_store::keys::{self, HistoryKey};
use punctual_store::value::{self, StoredRow};
use punctual_store::{Family, KeyRange, View};

/// One result of the audit check: a chain link with its records, a record outside any link, or just a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditCheckItem {
    /// Log index of the entry that wrote the records.
    pub log_index: u64,
    /// The state of the hash chain before and after this link.
    pub link: Option<(ChainPoint, ChainPoint)>,
    pub records: Vec<AuditRecord>,
    pub problem: Option<String>,
}

/// The position of a check in progress. It is encoded in the pagination cursor.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    key: Vec<u8>,
    /// The last hash chain link checked, and the number of the history bucket that stores it.
    last: (ChainPoint, u32),
    head: ChainPoint,
    /// Log index of the last entry to check.
    until: u64,
    /// Log index at which the hash chain starts. Earlier records have no link.
    chained_from: u64,
}

struct AuditScan<'a> {
    view: &'a dyn View,
    /// Log index of the last entry applied to `view`.
    last_index: u64,
    at: Progress,
    /// The key and value of the most recently read link. It is cached because consecutive records often share a link.
    link: (Vec<u8>, Option<AuditLink>),
    examined: usize,
    bytes: usize,
}

/// Verifies the next page of the audit log in `view`, whose last applied log index is `token`. Returns `None` if
/// `position` is invalid or points to pruned rows. Blocks on disk I/O.
#[must_use]
pub fn check(
    view: &dyn View,
    cluster: &ClusterState,
    token: u64,
    position: Option<&[u8]>,
    size: PageLimits,
) -> Option<ListPage<AuditCheckItem>> {
    let range = kept_range(cluster, class());
    let at = match position {
        Some(bytes) => record::decode(Format::Counted, bytes).ok()?,
        None => Progress {
            key: range.from.clone(),
            until: token,
            ..Progress::default()
        },
    };
    if at.key < range.from {
        return None;
    }
    let mut walk = AuditScan {
        view,
        last_index: token,
        at,
        link: (Vec::new(), None),
        examined: 0,
        bytes: 0,
    };
    let mut page = ListPage::empty();
    let begun = match position {
        Some(_) => Ok(()),
        None => walk.begin(watermark(cluster, class())),
    };
    if let Err(fault) = begun.and_then(|()| walk.fill(range, size, &mut page)) {
        let what = format!(
            "cannot check the audit chain beyond link {}: {fault}",
            walk.at.last.0.number
        );
        page.items.push(finding(walk.at.until, what));
    }
    Some(page)
}

fn finding(token: u64, what: String) -> AuditCheckItem {
    AuditCheckItem {
        log_index: token,
        problem: Some(what),
        ..AuditCheckItem::default()
    }
}

/// Decodes a row only if encoding it again gives the same bytes, so that an equivalent encoding counts as tampering.
fn decode_canonical<T: StoredRow>(bytes: &[u8]) -> Option<T> {
    let row = value::decode(bytes).ok()?;
    (value::encode(&row).ok()? == bytes).then_some(row)
}

impl AuditScan<'_> {
    fn begin(&mut self, kept: u32) -> Result<(), Fault> {
        if let Some(bytes) = self.view.get(Family::Meta, keys::CHAIN_HEAD)? {
            self.at.head =
                decode_canonical(&bytes).ok_or_else(|| Fault::corrupt("the head of the chain"))?;
        }
        let anchors = KeyRange::new(keys::chain_anchor(kept), keys::chain_anchor(u32::MAX));
        let (first, bucket) = match first_row(self.view, Family::Meta, &anchors)? {
            Some((key, bytes)) => (
                decode_canonical(&bytes)
                    .ok_or_else(|| Fault::corrupt("the first anchor of the chain"))?,
                key.last_chunk().copied().map_or(0, u32::from_be_bytes),
            ),
            None => (self.at.head, kept),
        };
        self.at.last = (first, 0);
        if first.number == 0 {
            let [from, to] = [0, u64::MAX].map(|token| keys::chain_link(class(), bucket, token));
            let link = first_row(self.view, Family::History, &KeyRange::new(from, to))?;
            let token = link.and_then(|(key, _)| HistoryKey::read(&key).map(|key| key.log_index()));
            self.at.chained_from = token.unwrap_or(u64::MAX);
        }
        Ok(())
    }

    fn fill(
        &mut self,
        mut range: KeyRange,
        size: PageLimits,
        page: &mut ListPage<AuditCheckItem>,
    ) -> Result<(), Fault> {
        while page.items.len() < size.items
            && self.examined < size.examined
            && self.bytes < size.bytes
        {
            range.from.clone_from(&self.at.key);
            let Some((key, bytes)) = first_row(self.view, Family::History, &range)? else {
                let (last, head) = (self.at.last.0, self.at.head);
                if last != head {
                    let what = format!(
                        "the head of the chain (link {}) is not the last link found ({})",
                        head.number, last.number
                    );
                    page.items.push(finding(self.at.until, what));
                }
                return Ok(());
            };
            self.examined += 1;
            self.at.key = [key.as_slice(), &[0]].concat();
            let is_new = |token| self.at.until < token && token <= self.last_index;
            match HistoryKey::read(&key) {
                Some(key)
                    if matches!(key.tag, keys::CHAIN_LINK | keys::AUDIT)
                        && is_new(key.log_index()) => {}
                Some(key) if key.tag == keys::CHAIN_LINK && key.tenant.0 == 0 => {
                    page.items.push(self.link(key, &bytes)?)
                }
                Some(key) if key.tag == keys::AUDIT => page.items.extend(self.record(key, &bytes)?),
                _ => self.at.key = past_its_tag(&key),
            }
        }
        let mut next = Vec::new();
        record::encode(&self.at, &mut next).map_err(|error| error.into_fault("a cursor"))?;
        page.next = Some(next);
        Ok(())
    }

    fn link(&mut self, key: HistoryKey<'_>, bytes: &[u8]) -> Result<AuditCheckItem, Fault> {
        let token = key.log_index();
        let Some(link) = decode_canonical::<AuditLink>(bytes) else {
            return Ok(finding(
                token,
                "a link of the audit log's hash chain cannot be read".to_owned(),
            ));
        };
        let (before, bucket) = std::mem::replace(&mut self.at.last, (link.point, key.bucket));
        let mut records = Vec::new();
        for (owner, slot) in &link.records {
            let row = keys::audit(class(), key.bucket, *owner, token, *slot);
            let bytes = self.view.get(Family::History, &row)?.unwrap_or_default();
            self.examined += 1;
            self.bytes += bytes.len();
            records.extend(decode_canonical::<AuditRecord>(&bytes));
        }
        let is_anchored = bucket == key.bucket || {
            let anchor = self
                .view
                .get(Family::Meta, &keys::chain_anchor(key.bucket))?;
            anchor.and_then(|bytes| decode_canonical::<ChainPoint>(&bytes)) == Some(before)
        };
        let number = link.point.number;
        let problem = if records.len() < link.records.len() {
            Some(format!(
                "an audit record in link {number} of the hash chain is missing or cannot be read"
            ))
        } else if before.number.checked_add(1) != Some(number) {
            Some(format!(
                "the hash chain has a gap: link {number} follows link {}",
                before.number
            ))
        } else if extend_chain(before, token, &records) != link.point {
            Some(format!("link {number} does not match its hash"))
        } else {
            (!is_anchored).then(|| format!("link {number} does not match its anchor, the copy of its hash that is stored separately"))
        };
        Ok(AuditCheckItem {
            log_index: token,
            link: Some((before, link.point)),
            records,
            problem,
        })
    }

    /// Checks one audit record. Returns `None` if the hash chain covers the record, because it is then reported with
    /// its chain link.
    fn record(
        &mut self,
        key: HistoryKey<'_>,
        bytes: &[u8],
    ) -> Result<Option<AuditCheckItem>, Fault> {
        let token = key.log_index();
        let row = keys::chain_link(class(), key.bucket, token);
        if self.link.0 != row {
            let link = self
                .view
                .get(Family::History, &row)?
                .and_then(|bytes| decode_canonical(&bytes));
            self.link = (row, link);
        }
        let is_whole = key.rest.len() == size_of::<u64>() + size_of::<u32>();
        let has_it = |link: &AuditLink| link.records.contains(&(key.tenant, key.slot()));
        if is_whole && self.link.1.as_ref().is_some_and(has_it) {
            return Ok(None);
        }
        self.bytes += bytes.len();
        let record = value::decode::<AuditRecord>(bytes).ok();
        let problem = match record {
            None => Some("an audit record cannot be read"),
            Some(_) => (token >= self.at.chained_from)
                .then_some("an audit record is missing from the hash chain"),
        };
        Ok(Some(AuditCheckItem {
            log_index: token,
            link: None,
            records: record.into_iter().collect(),
            problem: problem.map(str::to_owned),
        }))
    }
}
