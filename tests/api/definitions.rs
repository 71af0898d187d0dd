//! The fields, variants, signatures and trait implementations of each release.

#![allow(clippy::all, unsafe_code, unsafe_op_in_unsafe_fn, reason = "generated code that never runs")]

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::marker::PhantomData;
use std::panic::{RefUnwindSafe, UnwindSafe};

use vedette::*;

fn type_of<T: ?Sized>(_: &T) -> PhantomData<T> {
    PhantomData
}

/// Requires exact types. A plain `let` would accept a coercion, such as from `&Box<T>` to `&T`.
macro_rules! typed {
    ($($reference:ident: $expected:ty),+) => {
        $(let actual = type_of($reference); let _: PhantomData<$expected> = actual;)+
    };
}

/// Uses `let` because a type without a public path is written as `_`.
macro_rules! signature {
    ($function:path: $pointer:ty) => {
        const _: () = {
            let _: $pointer = $function;
        };
    };
}

/// The compiler rejects a false bound that has no generic parameter.
macro_rules! implements {
    ($($bound:tt)+) => {
        const _: () = { struct Check where $($bound)+; };
    };
}

include!("definitions.inc");
