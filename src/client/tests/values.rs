//! Tests that a task either receives exactly the value that was sent, or fails to enqueue.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde::Deserialize;

use super::*;
use crate::task::Task;

/// Returns the arguments as the worker would receive them.
fn received<A: Serialize + DeserializeOwned>(task: &Task<A>, sent: &A) -> Result<A, String> {
    let job = task
        .with(sent)
        .into_submission()
        .map_err(|why| why.to_string())?;
    Ok(job.payload.parse().unwrap())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(clippy::option_option, reason = "it is what is tested")]
enum Tree {
    Unit,
    Text(String),
    Bytes(Vec<u8>),
    Wide(i128, u128),
    Float { single: f32, double: f64 },
    Twice(Option<Option<bool>>),
    Maybe(Option<Box<Self>>),
    List(Vec<Self>),
    Map(BTreeMap<i64, Self>),
}

impl Tree {
    fn fits_json(&self) -> bool {
        match self {
            Self::Float { single, double } => single.is_finite() && double.is_finite(),
            Self::Twice(Some(None)) => false,
            Self::Maybe(Some(one)) => one.fits_json(),
            Self::List(all) => all.iter().all(Self::fits_json),
            Self::Map(all) => all.values().all(Self::fits_json),
            _ => true,
        }
    }
}

fn tree() -> impl Strategy<Value = Tree> {
    let leaf = prop_oneof![
        Just(Tree::Unit),
        any::<String>().prop_map(Tree::Text),
        any::<Vec<u8>>().prop_map(Tree::Bytes),
        any::<(i128, u128)>().prop_map(|(a, b)| Tree::Wide(a, b)),
        (prop::num::f32::ANY, prop::num::f64::ANY)
            .prop_map(|(single, double)| Tree::Float { single, double }),
        any::<Option<Option<bool>>>().prop_map(Tree::Twice),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::option::of(inner.clone().prop_map(Box::new)).prop_map(Tree::Maybe),
            prop::collection::vec(inner.clone(), 0..3).prop_map(Tree::List),
            prop::collection::btree_map(any::<i64>(), inner, 0..3).prop_map(Tree::Map),
        ]
    })
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Payment {
    Charge { cents: u8 },
    Refund { cents: u16 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    payments: Vec<Payment>,
    #[serde(skip)]
    is_gift: bool,
}

proptest! {
    #[test]
    fn exactly_the_values_that_json_can_hold_are_sent_and_arrive_intact(sent in tree()) {
        prop_assert_eq!(received(&Task::checked("t"), &sent).ok(), sent.fits_json().then(|| sent.clone()));
        if sent.fits_json() {
            prop_assert_eq!(received(&Task::new("t"), &sent), Ok(sent));
        }
    }

    #[test]
    fn a_checked_task_names_the_field_that_would_change(is_refund: bool, cents in 0..512_u16, is_gift: bool) {
        let payment = match u8::try_from(cents) {
            Ok(cents) if !is_refund => Payment::Charge { cents },
            _ => Payment::Refund { cents },
        };
        let sent = Order { payments: vec![payment], is_gift };
        let changed = [(is_gift, "`is_gift`"), (is_refund && cents < 256, "`payments`")];
        match received(&Task::checked("t"), &sent) {
            Ok(arrived) => prop_assert_eq!(arrived, sent),
            Err(error) => prop_assert!(changed.iter().any(|(is, name)| *is && error.contains(name)), "{}", error),
        }
    }
}

#[test]
fn the_error_has_the_path_of_a_value_that_would_become_null() {
    let float = Tree::Float {
        single: 0.0,
        double: f64::NAN,
    };
    let sent = Tree::List(vec![Tree::Unit, Tree::Map([(7, float)].into())]);
    for task in [Task::new("t"), Task::checked("t")] {
        let error = received(&task, &sent).unwrap_err();
        assert!(error.contains("`List[1].Map[7].double` is NaN"), "{error}");
    }
    let error = received(&Task::new("t"), &(Some(()), Some(f64::NAN))).unwrap_err();
    assert!(error.contains("`[1]` is NaN"), "{error}");
    assert!(received(&Task::checked("t"), &Some(())).is_err());
    assert!(received(&Task::checked("t"), &Some(serde_json::Value::Null)).is_err());
}

#[test]
#[allow(clippy::option_option, reason = "it is what is tested")]
fn every_task_accepts_a_type_that_reads_null_as_some() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(
            default,
            skip_serializing_if = "Option::is_none",
            deserialize_with = "present"
        )]
        email: Option<Option<String>>,
    }
    fn present<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Option<String>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    let sent = Patch { email: Some(None) };
    for task in [Task::new("t"), Task::checked("t")] {
        assert_eq!(received(&task, &sent).as_ref(), Ok(&sent));
    }
}
