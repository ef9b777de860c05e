//! Serialises the response to a claim. Field names are half of its bytes, so they are copied without the search for
//! characters to escape. `serde_json` writes every value.

use serde::ser::{Error as _, Impossible, SerializeStruct};
use serde::{Serialize, Serializer};
use serde_json::{Error, Result};

use punctual_wire::v1::ClaimResult;

/// Returns the same bytes as [`serde_json::to_vec`].
pub(super) fn to_vec(claim: &ClaimResult) -> Result<Vec<u8>> {
    let leases = claim.leases.iter().map(|it| 640 + it.payload.text().len());
    let mut body = Vec::with_capacity(leases.sum::<usize>() + 256 * (1 + claim.reports.len()));
    claim.serialize(StructWriter(&mut body, Some(claim)))?;
    #[cfg(test)]
    assert_eq!(body, serde_json::to_vec(claim)?);
    Ok(body)
}

/// Writes one struct. It has the claim if that is the struct.
struct StructWriter<'a>(&'a mut Vec<u8>, Option<&'a ClaimResult>);

fn write_list(out: &mut Vec<u8>, structs: &[impl Serialize]) -> Result<()> {
    out.push(b'[');
    for item in structs {
        item.serialize(StructWriter(out, None))?;
        out.push(b',');
    }
    close(out, b']');
    Ok(())
}

fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

impl SerializeStruct for StructWriter<'_> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<()> {
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
        match (self.1, name) {
            (Some(claim), "leases") => write_list(self.0, &claim.leases)?,
            (Some(claim), "reports") => write_list(self.0, &claim.reports)?,
            _ => serde_json::to_writer(&mut *self.0, value)?,
        }
        self.0.push(b',');
        Ok(())
    }

    fn end(self) -> Result<()> {
        close(self.0, b'}');
        Ok(())
    }
}

macro_rules! reject {
    ($result:ty: $($method:ident $(<$value:ident>)? ($($argument:ty),*))*) => {$(
        fn $method $(<$value: Serialize + ?Sized>)? (self, $(_: $argument),*) -> Result<$result> {
            Err(Error::custom("expected a struct"))
        }
    )*};
}

impl Serializer for StructWriter<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeStruct = Self;
    type SerializeSeq = Impossible<(), Error>;
    type SerializeTuple = Impossible<(), Error>;
    type SerializeTupleStruct = Impossible<(), Error>;
    type SerializeTupleVariant = Impossible<(), Error>;
    type SerializeMap = Impossible<(), Error>;
    type SerializeStructVariant = Impossible<(), Error>;

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self> {
        self.0.push(b'{');
        Ok(self)
    }

    reject! { ():
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_f32(f32) serialize_f64(f64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_bool(bool)
        serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_none() serialize_some<T>(&T)
        serialize_unit() serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
        serialize_newtype_struct<T>(&str, &T) serialize_newtype_variant<T>(&str, u32, &str, &T)
    }
    reject! { Impossible<(), Error>:
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&str, usize) serialize_tuple_variant(&str, u32, &str, usize)
        serialize_struct_variant(&str, u32, &str, usize)
    }
}
