//! The memory budget of one rendering.
//!
//! minijinja counts steps but not bytes, and forty steps are enough to double a string to a terabyte. An
//! instrumented template passes every value through [`CHECK`]. Operations whose result can be far larger than
//! their operands are charged an estimate before they run.

use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, Value, context, filters};

/// A filter that charges its input to the budget and returns it unchanged.
pub(super) const CHECK: &str = "__check";
/// A filter that replaces the `*` operator, which also repeats strings and lists.
pub(super) const MULTIPLY: &str = "__multiply";

const VALUE_BYTES_MAX: usize = 1 << 20;
/// The sum over all values that one rendering reads or computes. It bounds both memory and copying time.
const TOTAL_BYTES_MAX: usize = 32 << 20;
/// Also stops a namespace that contains itself.
const VALUE_DEPTH_MAX: usize = 64;
/// Every value costs this much besides its content.
const VALUE_OVERHEAD: usize = size_of::<Value>();

/// An upper bound on the bytes that a filter adds to its input, from the input and the arguments.
type Estimate = fn(&Value, &[Value]) -> usize;

#[derive(Default)]
struct Charged(usize);

pub(super) fn install(environment: &mut Environment<'static>) {
    environment.add_filter(CHECK, check);
    environment.add_filter(MULTIPLY, multiply);
    // They are replaced under their own names because `map` can apply a filter by name.
    let growing: [(&str, Value, Estimate); 7] = [
        ("replace", Value::from_function(filters::replace), replacements),
        ("join", Value::from_function(filters::join), separators),
        ("indent", Value::from_function(filters::indent), indentation),
        ("tojson", Value::from_function(filters::tojson), indentation),
        ("batch", Value::from_function(filters::batch), slots),
        ("slice", Value::from_function(filters::slice), slots),
        ("format", Value::from_function(filters::format), placeholders),
    ];
    for (name, filter, estimate) in growing {
        environment.add_filter(name, move |state: &mut State, arguments: Rest<ValueOrKwargs>| {
            let arguments = arguments.into_values();
            if let Some((input, rest)) = arguments.split_first() {
                charge(state, estimate(input, rest))?;
            }
            filter.call(state, &arguments)
        });
    }
}

fn exceeded(message: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, message)
}

fn charge(state: &mut State, bytes: usize) -> Result<(), Error> {
    let charged = state.get_or_insert_extension(Charged::default());
    charged.0 = charged.0.saturating_add(bytes);
    if charged.0 > TOTAL_BYTES_MAX {
        return Err(exceeded(format!(
            "its values add up to more than the limit of {} MiB; build less text or shorten its loops",
            TOTAL_BYTES_MAX >> 20
        )));
    }
    Ok(())
}

fn check(state: &mut State, value: Value) -> Result<Value, Error> {
    let mut bytes = 0;
    add_size(&value, 0, &mut bytes)?;
    charge(state, bytes)?;
    Ok(value)
}

/// Counts shared parts each time they occur, as printing the value would. Stops at the first limit.
fn add_size(value: &Value, depth: usize, bytes: &mut usize) -> Result<(), Error> {
    *bytes += VALUE_OVERHEAD + value.as_bytes().map_or(0, <[u8]>::len);
    if *bytes > VALUE_BYTES_MAX {
        let limit = VALUE_BYTES_MAX >> 20;
        return Err(exceeded(format!("a value is larger than the limit of {limit} MiB; build less text")));
    }
    if depth > VALUE_DEPTH_MAX {
        return Err(exceeded(format!(
            "a value is nested deeper than the limit of {VALUE_DEPTH_MAX} levels; flatten it"
        )));
    }
    let kind = value.kind();
    if matches!(kind, ValueKind::Seq | ValueKind::Iterable | ValueKind::Map) {
        for item in value.try_iter().into_iter().flatten() {
            add_size(&item, depth + 1, bytes)?;
            if kind == ValueKind::Map {
                add_size(&value.get_item(&item)?, depth + 1, bytes)?;
            }
        }
    }
    Ok(())
}

/// The size of a value that has passed [`check`].
fn size(value: &Value) -> usize {
    let mut bytes = 0;
    add_size(value, 0, &mut bytes).map_or(VALUE_BYTES_MAX, |()| bytes)
}

fn multiply(state: &mut State, left: Value, right: Value) -> Result<Value, Error> {
    for (repeated, times) in [(&left, &right), (&right, &left)] {
        if !repeated.is_number() {
            let content = size(repeated) - VALUE_OVERHEAD;
            charge(state, content.saturating_mul(times.as_usize().unwrap_or(0)))?;
        }
    }
    // The operator has no public function. The error is rebuilt so that it gets the line of the template.
    let product = state.env().compile_expression("left * right")?.eval(context! { left, right });
    product.map_err(|error| Error::new(error.kind(), error.detail().unwrap_or_default().to_owned()))
}

/// The largest count among positional and keyword arguments.
fn largest_count(arguments: &[Value]) -> usize {
    let count = |argument: &Value| match argument.as_object().and_then(|object| object.try_iter_pairs()) {
        Some(pairs) => pairs.filter_map(|(_, value)| value.as_usize()).max(),
        None => argument.as_usize(),
    };
    arguments.iter().filter_map(count).max().unwrap_or(0)
}

fn total_size(arguments: &[Value]) -> usize {
    arguments.iter().map(size).sum()
}

fn replacements(input: &Value, arguments: &[Value]) -> usize {
    let [from, to, ..] = arguments else { return 0 };
    input.to_string().matches(&from.to_string()).count().saturating_mul(size(to))
}

fn separators(input: &Value, arguments: &[Value]) -> usize {
    input.try_iter().map_or(0, Iterator::count).saturating_mul(total_size(arguments))
}

/// No input has more lines than bytes.
fn indentation(input: &Value, arguments: &[Value]) -> usize {
    size(input).saturating_mul(largest_count(arguments))
}

fn slots(_: &Value, arguments: &[Value]) -> usize {
    largest_count(arguments).saturating_mul(VALUE_OVERHEAD)
}

/// Each `%` may print any argument, padded to the width or precision that follows it.
fn placeholders(input: &Value, arguments: &[Value]) -> usize {
    let printed = total_size(arguments);
    let padding = |specifier: &str| {
        let flags = specifier.chars().take_while(|c| !c.is_ascii_alphabetic()).collect::<String>();
        let numbers = flags.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
        numbers.take(3).map(|digits| digits.parse().unwrap_or(usize::MAX)).max().unwrap_or(0)
    };
    let text = input.as_str().unwrap_or_default();
    // A mapping key, as in `%(name)20s`, ends with `)` and comes before the width.
    let after_keys = text.contains("%(").then(|| text.split(')').skip(1)).into_iter().flatten();
    let specifiers = text.split('%').skip(1).chain(after_keys);
    specifiers.map(|specifier| printed.saturating_add(padding(specifier))).fold(0, usize::saturating_add)
}
