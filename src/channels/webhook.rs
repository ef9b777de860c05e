//! Builds the request of a `webhook` channel: either the message's fields as JSON, or a template filled with them.
//!
//! Invariant: values are inserted in a single pass and escaped for their context, so they cannot inject a field, a
//! placeholder or a secret reference.

use serde_json::{Value, json};

use super::message::{NotificationMessage, encoded};
use super::{invalid, no_secret, service_formats};
use punctual_client::worker::Outcome;
use punctual_client::worker::http::{Delivery, escape_json, escape_xml};
use punctual_validate::convert::channel::next_placeholder;
use punctual_wire::{Channel, HttpCall};

/// Maximum size of the rendered body, in bytes.
const FILLED_MAX: usize = 1 << 20;

pub(super) fn request(
    delivery: &mut Delivery<'_>,
    channel: &Channel,
    message: &NotificationMessage,
) -> Result<HttpCall, Outcome> {
    let mut fields = json!({
        "title": message.title,
        "text": message.text,
        "event": message.event,
        "name": message.name,
        "tenant": message.tenant,
        "execution_id": message.execution_id,
        "error": message.error,
        "log": message.log,
        "link": message.link,
        "at": message.at,
    });
    if let Some((fields, (id, cause))) = fields.as_object_mut().zip(message.problem.clone()) {
        // Many templates use only the text, and it must say what is wrong.
        if !message.error.is_empty() {
            fields.insert(
                "text".to_owned(),
                format!("{}. {}", message.error, message.text).into(),
            );
        }
        fields.insert("problem_id".to_owned(), id.into());
        fields.insert("cause".to_owned(), cause.into());
    }
    let body = match &channel.body {
        None => fields,
        Some(template) => {
            let mut body: Value = template
                .parse()
                .map_err(|why| invalid(format!("body: {why}")))?;
            let mut filler = TemplateRenderer {
                delivery,
                fields: &fields,
                encode: encoding(channel, &body),
                size: 0,
            };
            filler.value(&mut body)?;
            body
        }
    };
    Ok(HttpCall {
        headers: channel.headers.clone(),
        sign: channel.sign.clone(),
        ..service_formats::post(channel, &body)
    })
}

/// Chooses how to escape the values inserted into a template. A template that is a single string becomes the raw body,
/// so its values are escaped according to `Content-Type`.
fn encoding(channel: &Channel, template: &Value) -> fn(&str) -> String {
    let mut headers = channel.headers.iter().flatten();
    let found = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    let media_type = found
        .filter(|_| template.is_string())
        .map(|(_, value)| value.to_ascii_lowercase());
    match media_type.unwrap_or_default() {
        name if name.contains("x-www-form-urlencoded") => encoded,
        name if name.contains("json") => escape_json,
        name if name.contains("xml") || name.contains("html") => escape_xml,
        _ => str::to_owned,
    }
}

struct TemplateRenderer<'a, 'd> {
    delivery: &'a mut Delivery<'d>,
    fields: &'a Value,
    encode: fn(&str) -> String,
    /// Bytes inserted so far.
    size: usize,
}

impl TemplateRenderer<'_, '_> {
    fn value(&mut self, value: &mut Value) -> Result<(), Outcome> {
        match value {
            Value::String(text) => *text = self.text(text)?,
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.value(item))?,
            Value::Object(fields) => fields
                .values_mut()
                .try_for_each(|field| self.value(field))?,
            _ => {}
        }
        Ok(())
    }

    fn text(&mut self, mut template: &str) -> Result<String, Outcome> {
        let mut filled = String::new();
        loop {
            let (literal, name, rest) = next_placeholder(template).unwrap_or((template, "", ""));
            let literal = self
                .delivery
                .fill(literal, self.encode)
                .map_err(no_secret)?;
            let value = (self.encode)(self.fields[name].as_str().unwrap_or_default());
            self.size += literal.len() + value.len();
            if self.size > FILLED_MAX {
                return Err(invalid(
                    "the body is larger than 1 MiB; use fewer placeholders or log lines".to_owned(),
                ));
            }
            filled.extend([literal, value]);
            if rest.is_empty() {
                return Ok(filled);
            }
            template = rest;
        }
    }
}
