//! Keeps error messages short when a request has a long string where another type or an enum variant's name is
//! expected.
//!
//! `serde_json` quotes and escapes such a string in full, without showing it to the visitor. So a value that must not be
//! a string is read with `deserialize_any`, through one of the visitors here.
//!
//! Invariant: if a string is short enough to be quoted in full, the error is the same as the one from `serde_json`.

use std::cell::Cell;
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

use super::key::ObjectKeyVisitor;
use punctual_base::excerpt::excerpt;

macro_rules! only {
    ($(#[$about:meta] $name:ident { $($methods:tt)* })*) => {$(
        #[$about]
        pub(super) struct $name<V>(pub(super) V);

        impl<'de, V: Visitor<'de>> Visitor<'de> for $name<V> {
            type Value = V::Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.expecting(f)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
                Err(E::invalid_type(Unexpected::Str(&excerpt(text)), &self))
            }

            $($methods)*
        }
    )*};
}

only! {
    /// Accepts only an object.
    OnlyObject {
        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
            self.0.visit_map(map)
        }
    }
    /// Accepts only an array.
    OnlyArray {
        fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
            self.0.visit_seq(items)
        }
    }
    /// Accepts only a number, a boolean or `null`.
    OnlyScalar {
        fn visit_bool<E: Error>(self, value: bool) -> Result<V::Value, E> {
            self.0.visit_bool(value)
        }

        fn visit_i64<E: Error>(self, value: i64) -> Result<V::Value, E> {
            self.0.visit_i64(value)
        }

        fn visit_u64<E: Error>(self, value: u64) -> Result<V::Value, E> {
            self.0.visit_u64(value)
        }

        fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
            self.0.visit_f64(value)
        }

        fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
            self.0.visit_unit()
        }
    }
}

/// Wraps serde's `EnumAccess` to shorten an overlong variant name before an error quotes it. No valid name is long
/// enough to be shortened.
pub(super) struct ShortVariant<A> {
    pub(super) inner: A,
    /// Whether to check for a long string given as the value of a unit variant, as in `{"variant": "..."}`. The check
    /// costs an allocation for every enum, so small bodies skip it.
    pub(super) checks_value: bool,
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for ShortVariant<A> {
    type Error = A::Error;
    type Variant = ShortVariant<A::Variant>;

    fn variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<(T::Value, Self::Variant), A::Error> {
        let checks_value = self.checks_value;
        let (name, inner) = self.inner.variant_seed(ObjectKeyVisitor)?;
        let name = excerpt(name.as_str());
        let variant = seed.deserialize(StrDeserializer::<A::Error>::new(&name))?;
        Ok((
            variant,
            ShortVariant {
                inner,
                checks_value,
            },
        ))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for ShortVariant<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        if !self.checks_value {
            return self.inner.unit_variant();
        }
        // A unit variant is usually written as `"variant"`, without a value. The read below then fails without setting
        // `has_value`, and its error is ignored.
        let has_value = Cell::new(false);
        let read = self.inner.newtype_variant_seed(Null(&has_value));
        if has_value.get() { read } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.newtype_variant_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, visitor)
    }
}

/// Deserialises the value in `{"variant": null}`, and sets the flag to show that a value was present.
struct Null<'a>(&'a Cell<bool>);

impl<'de> DeserializeSeed<'de> for Null<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<(), D::Error> {
        self.0.set(true);
        inner.deserialize_any(OnlyScalar(self))
    }
}

impl Visitor<'_> for Null<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("unit")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }
}
