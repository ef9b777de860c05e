//! Keeps the types of earlier releases that [`v1`](crate::v1) replaces, and converts between the two.
//!
//! Programs build these structs with struct expressions, so they can never gain a field. Do not edit them. The server,
//! the CLI and the console do not use them, which `tests/tidy.rs` checks.

#![allow(missing_docs, reason = "the fields are documented once, in v1")]

/// Declares a struct as an earlier release defined it, and its conversion from the `v1` struct, which drops the newer
/// fields. `and into` adds the opposite conversion, which gives them their defaults. `=> function` converts a field
/// that contains such structs.
macro_rules! released {
    ($(#[$meta:meta])* pub struct $name:ident: from and into $flat:ident {
        $($(#[$field_meta:meta])* pub $field:ident: $type:ty $(=> $convert:ident)?,)+
    }) => {
        released! {
            $(#[$meta])* pub struct $name: from $flat {
                $($(#[$field_meta])* pub $field: $type $(=> $convert)?,)+
            }
        }

        impl From<$name> for v1::$flat {
            #[allow(clippy::needless_update, reason = "the v1 struct may gain fields")]
            fn from(it: $name) -> Self {
                Self { $($field: released!(@convert it.$field $(, $convert)?),)+ ..Self::default() }
            }
        }
    };
    ($(#[$meta:meta])* pub struct $name:ident: from $flat:ident {
        $($(#[$field_meta:meta])* pub $field:ident: $type:ty $(=> $convert:ident)?,)+
    }) => {
        #[doc = concat!("An earlier form of [`v1::", stringify!($flat), "`] that never gains fields. Use that type in new code.")]
        $(#[$meta])*
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)+
        }

        impl From<v1::$flat> for $name {
            fn from(it: v1::$flat) -> Self {
                Self { $($field: released!(@convert it.$field $(, $convert)?),)+ }
            }
        }
    };
    (@convert $value:expr) => { $value.into() };
    (@convert $value:expr, $convert:ident) => { $convert($value) };
}

mod calendars;
mod cluster;
mod control;
mod executions;
mod extended;
mod schedules;

pub use calendars::*;
pub use cluster::*;
pub use control::*;
pub use executions::*;
pub use extended::*;
pub use schedules::*;

fn each<A: Into<B>, B>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(Into::into).collect()
}

fn if_some<A: Into<B>, B>(item: Option<A>) -> Option<B> {
    item.map(Into::into)
}

fn each_if_some<A: Into<B>, B>(items: Option<Vec<A>>) -> Option<Vec<B>> {
    items.map(each)
}
