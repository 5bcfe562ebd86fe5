//! Typed views: the one way to read and change a known field of an object (decision 138).
//!
//! ```
//! use apimachinery::view::{View as _, core::v1::Pod};
//!
//! let mut object = apimachinery::Object::of("v1", "Pod").unwrap();
//! Pod::edit(&mut object).spec().node_name().set("a");
//! assert_eq!(Pod::of(&object).spec().node_name(), "a");
//! assert_eq!(Pod::of(&object).spec().security_context().run_as_user(), None);
//! ```
//!
//! A view holds no data. It borrows a decoded [tree](crate::value), or the `serde_json::Value` that a client has received. Its methods are
//! generated from the [schema](crate::schema), so a misspelt field does not compile. An absent field reads as it does in Go:
//!
//! | field | is read as | if absent |
//! |---|---|---|
//! | string, bytes, integer, boolean | `&str`, base64 in a `&str`, `i64`, `bool` | the zero value |
//! | pointer to one of them | `Option` of the same | `None` |
//! | struct, or pointer to one | its view | a view whose fields are all absent; see [`View::present`] |
//! | list, map | [`List`], [`Entries`] | empty |
//! | time, quantity, integer or string, free JSON | [`Any`] | not [set](Any::is_set) |
//!
//! A view checks no types: in a `Value`, a field of the wrong type reads as absent. Guards therefore read trees, whose decoder refuses one.

use std::ops::Deref;

use crate::schema::Type;

mod any;
mod collections;
mod place;

pub use any::Any;
pub use collections::{Entries, EntriesMut, Items, List, ListMut};
pub use place::Place;

include!(concat!(env!("OUT_DIR"), "/views.rs"));

/// What a field can be read as.
pub trait Read<'a>: Copy {
    /// What changes such a field.
    type Mut;

    /// Reads a value, which may be absent.
    fn read(value: Any<'a>) -> Self;

    /// The editor of a place, which may be empty.
    fn editor(place: Place<'a>) -> Self::Mut;
}

/// The view of a struct, a list or a map.
pub trait View<'a>: Read<'a> + Deref<Target = Any<'a>> {
    /// The type in the schema. Custom resources have none.
    const SCHEMA: Option<Type>;

    /// Reads a value of this type. Debug builds panic at a tree of another type.
    fn of(value: impl Into<Any<'a>>) -> Self {
        let value = value.into();
        value.debug_assert_type(Self::SCHEMA);
        Self::read(value)
    }

    /// Reads a value of any type by the fields that it shares with this one, such as an `EphemeralContainer` as a `Container`.
    fn like(value: impl Into<Any<'a>>) -> Self {
        Self::read(value.into())
    }

    /// Changes a value that has the fields of this type.
    fn edit(value: impl Into<Place<'a>>) -> Self::Mut {
        Self::editor(value.into())
    }

    /// `None` if it is absent.
    fn present(self) -> Option<Self> {
        self.is_set().then_some(self)
    }
}

/// Declares a view and its editor. The built-in types are generated; call this for a custom resource.
///
/// Each field has its JSON name, its method, and a type that implements [`Read`] for the lifetime `'a`.
#[macro_export]
macro_rules! view {
    (@schema) => { None };
    (@schema $table:path) => { Some(&$table) };
    ($(
        $(#[$doc:meta])*
        $vis:vis struct $name:ident, $editor:ident $(= $table:path)? { $($json:literal $method:ident: $ty:ty,)* }
    )+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq)]
        $vis struct $name<'a>($crate::view::Any<'a>);

        /// Changes what the view of the same name reads.
        $vis struct $editor<'a>($crate::view::Place<'a>);

        #[allow(missing_docs, clippy::all, reason = "the methods are named after the fields")]
        impl<'a> $name<'a> {
            $(
                pub const TYPE: $crate::schema::Type = &$table;
            )?
            $(
                #[inline]
                $vis fn $method(self) -> $ty {
                    $crate::view::Read::read(self.0.member($json))
                }
            )*
        }

        #[allow(missing_docs, dead_code, clippy::all, reason = "the methods are named after the fields")]
        impl $editor<'_> {
            /// Reads what is there now.
            #[inline]
            $vis fn view(&self) -> $name<'_> {
                $name(self.0.current())
            }
            $(
                #[inline]
                $vis fn $method<'a>(&'a mut self) -> <$ty as $crate::view::Read<'a>>::Mut {
                    <$ty as $crate::view::Read<'a>>::editor(self.0.member($json))
                }
            )*
        }

        impl<'a> $crate::view::Read<'a> for $name<'a> {
            type Mut = $editor<'a>;

            #[inline]
            fn read(value: $crate::view::Any<'a>) -> Self {
                Self(value)
            }

            #[inline]
            fn editor(place: $crate::view::Place<'a>) -> Self::Mut {
                $editor(place)
            }
        }

        impl<'a> $crate::view::View<'a> for $name<'a> {
            const SCHEMA: Option<$crate::schema::Type> = $crate::view!(@schema $($table)?);
        }

        impl<'a> ::std::ops::Deref for $name<'a> {
            type Target = $crate::view::Any<'a>;

            #[inline]
            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl<'a> ::std::ops::Deref for $editor<'a> {
            type Target = $crate::view::Place<'a>;

            #[inline]
            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl ::std::ops::DerefMut for $editor<'_> {
            #[inline]
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.0
            }
        }
    )+};
}

impl<'a, T: View<'a>> From<T> for Any<'a> {
    fn from(view: T) -> Self {
        *view
    }
}

view! {
    /// A whole object of any kind, as JSON. An [`Object`](crate::Object) has its kind and version in its envelope instead.
    pub struct Unstructured, UnstructuredMut {
        "apiVersion" api_version: &'a str,
        "kind" kind: &'a str,
        "metadata" metadata: meta::v1::ObjectMeta<'a>,
        "spec" spec: Any<'a>,
        "status" status: CommonStatus<'a>,
    }

    /// What the status of most kinds has by convention.
    pub struct CommonStatus, CommonStatusMut {
        "observedGeneration" observed_generation: i64,
        "conditions" conditions: List<'a, meta::v1::Condition<'a>>,
    }

    /// A list of objects of any kind.
    pub struct UnstructuredList, UnstructuredListMut {
        "metadata" metadata: meta::v1::ListMeta<'a>,
        "items" items: List<'a, Unstructured<'a>>,
    }
}

/// The metadata of an object of any kind.
pub fn metadata<'a>(object: impl Into<Any<'a>>) -> meta::v1::ObjectMeta<'a> {
    Unstructured::like(object).metadata()
}

#[cfg(test)]
mod tests;
