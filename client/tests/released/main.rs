//! A program that uses the released API of `ashlar-client`, and of every type that it exposes. It passes by compiling.
//!
//! tests/release/client_api.py generates a module for each release. An error in one means that a user's program breaks
//! too. The only permitted edit is from `builds!` to `reads!`, for a part of a reply that docs/guide/upgrade.md lists.
//! The macros keep each use as short as the declaration that it checks.

// Nothing here runs, and the macros cannot follow the style that clippy asks of each single case.
#![allow(dead_code, clippy::all)]

fn any<T>() -> T {
    unreachable!("this program is only compiled")
}

macro_rules! implements {
    ($($type:ty),*: $($bounds:tt)*) => {{
        fn check<T: $($bounds)*>() {}
        $(check::<$type>();)*
    }};
}

/// A literal names every field, so a new one is an error.
macro_rules! builds {
    ($($path:ident)::+ $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?) => {
        let _ = $($path)::+ $(($(any::<$item>()),*))? $({ $($field: any::<$type>()),* })?;
    };
}

macro_rules! variants {
    ($enum:ident: $($variant:ident $(($($items:tt)*))? $({ $($fields:tt)* })?),*) => {
        $(builds!($enum::$variant $(($($items)*))? $({ $($fields)* })?);)*
    };
}

macro_rules! reads {
    ($struct:ty { $($field:tt: $type:ty),* }) => {
        $(let _: &$type = &any::<$struct>().$field;)*
    };
}

macro_rules! calls {
    ($type:ty: $($function:ident($($argument:ty),*) -> $result:ty),*) => {
        $(let _: &$result = &<$type>::$function($(any::<$argument>()),*);)*
    };
}

/// The futures must stay `Send`, or callers could not spawn them.
macro_rules! awaits {
    ($type:ty: $($function:ident($($argument:ty),*) -> $result:ty),*) => {
        calls!($type: $($function($($argument),*) -> (dyn Future<Output = $result> + Send)),*);
    };
}

#[rustfmt::skip]
mod v0_2;
#[rustfmt::skip]
mod v0_3;
