//! Operator-defined bodies: Jinja templates over the fields of the generic body. Templates are parsed and
//! test-rendered at startup, so errors appear early with a line number. Steps, memory and output size are
//! limited.

mod budget;
mod instrument;

use super::AlertContext;
use super::render;
use crate::base::config::webhook::TEMPLATE_BYTES_MAX;
use minijinja::{Environment, ErrorKind, UndefinedBehavior, Value};
use std::io;

const NAME: &str = "template";
/// Instruction limit for the instrumented template, which runs up to 8 instructions for each one of the
/// original.
const STEPS_MAX: u64 = 400_000;
const BODY_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub struct Template {
    environment: Environment<'static>,
}

impl Template {
    /// Parses a template. Rendering errors appear only on the first render.
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(format!("longer than {TEMPLATE_BYTES_MAX} bytes, the limit; shorten it"));
        }
        let mut environment = Environment::new();
        environment.set_fuel(Some(STEPS_MAX));
        // An undefined name is an error instead of an empty string.
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| minijinja::AutoEscape::None);
        // The built-in test panics for a divisor of zero.
        environment.add_test("divisibleby", |value: &Value, divisor: &Value| {
            divisor.is_true() && minijinja::tests::is_divisibleby(value, divisor)
        });
        budget::install(&mut environment);
        let instrumented = instrument::instrument(NAME, text)?;
        environment.add_global(instrument::LITERALS, instrumented.literals);
        environment.add_template_owned(NAME, instrumented.source).map_err(|error| explain(&error))?;
        Ok(Template { environment })
    }

    pub(super) fn render(&self, alert: &AlertContext<'_>) -> Result<String, String> {
        let mut facts = render::object(alert);
        // An undefined name is an error.
        facts["installation"] = facts["installation"].as_str().unwrap_or_default().to_owned().into();
        facts["at_ms"] = alert.event.at_ms.into();
        facts["headline"] = render::title(alert.event, alert.target).into();
        facts["message_id"] = alert.id().into();
        let template = self.environment.get_template(NAME).map_err(|error| explain(&error))?;
        let mut body = Body::default();
        let context = Value::from(minijinja::value::Serde(facts));
        template.render_captured_to(context, &mut body).map_err(|error| explain(&error))?;
        String::from_utf8(body.0).map_err(|error| error.to_string())
    }
}

/// Output that fails as soon as it passes the limit, so that rendering stops there.
#[derive(Default)]
struct Body(Vec<u8>);

impl io::Write for Body {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > BODY_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn explain(error: &minijinja::Error) -> String {
    let line = error.line().map_or_else(String::new, |line| format!("line {line}: "));
    let detail = error.detail().map_or_else(String::new, |detail| format!(": {detail}"));
    match error.kind() {
        ErrorKind::WriteFailure => {
            format!(
                "{line}the body is more than {BODY_BYTES_MAX} bytes, the limit; make the template write less"
            )
        }
        kind @ ErrorKind::OutOfFuel => {
            format!("{line}{kind}: the limit is {STEPS_MAX} steps; shorten its loops")
        }
        kind => format!("{line}{kind}{detail}"),
    }
}

pub(super) fn body(alert: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let template = alert.target.template.as_ref().ok_or("it has no template")?;
    template.render(alert).map(String::into_bytes)
}
