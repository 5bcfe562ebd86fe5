//! Declared types. A schema gives a variable its static type, says how to read its JSON, and bounds its size for the cost
//! estimate.

use std::borrow::Cow;
use std::sync::Arc;

use crate::Type;

/// The words that a property cannot be called without escaping.
pub const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// The declared type of a variable or of a part of one. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The type.
    pub shape: Shape,
    /// The most elements, entries or bytes that a value has. Only the cost estimate reads it.
    pub max_size: u64,
}

/// What a [`Schema`] declares.
#[derive(Clone, Debug)]
pub enum Shape {
    /// Any JSON, read as it is: `dyn`.
    Dyn,
    /// An integer or a string: `dyn`.
    IntOrString,
    /// `bool`.
    Bool,
    /// `int`.
    Int,
    /// `double`, also where the JSON has an integer.
    Double,
    /// `string`.
    String,
    /// `bytes`, from base64.
    Bytes,
    /// A duration, from a string.
    Duration,
    /// A timestamp, from `2006-01-02`.
    Date,
    /// A timestamp, from RFC 3339.
    DateTime,
    /// A list.
    List(Arc<Schema>, ListKind),
    /// A map with string keys.
    Map(Arc<Schema>),
    /// An object with declared fields.
    Object(Arc<ObjectType>),
    /// An optional of the schema, with its sizes. The caller binds a [`Value::Optional`](crate::Value::Optional).
    Optional(Arc<Schema>),
    /// Any other static type. The caller builds the value.
    Of(Type),
}

/// How a list is compared and concatenated: `x-kubernetes-list-type`.
#[derive(Clone, Debug, Default)]
pub enum ListKind {
    /// In order.
    #[default]
    Atomic,
    /// In any order; `+` is the union.
    Set,
    /// In any order, by these properties (JSON names); `+` replaces elements with equal keys.
    Map(Arc<[Box<str>]>),
}

impl Schema {
    /// The schema of undeclared JSON.
    pub fn dynamic() -> &'static Self {
        static DYNAMIC: Schema = Schema { shape: Shape::Dyn, max_size: u64::MAX };
        &DYNAMIC
    }

    /// A schema with a bound on its size.
    pub fn new(shape: Shape, max_size: u64) -> Self {
        Self { shape, max_size }
    }

    /// An atomic list of any length.
    pub fn list(element: impl Into<Self>) -> Self {
        Shape::List(Arc::new(element.into()), ListKind::Atomic).into()
    }

    /// A map of any size.
    pub fn map(value: impl Into<Self>) -> Self {
        Shape::Map(Arc::new(value.into())).into()
    }

    /// An object type; see [`ObjectType::new`].
    pub fn object<'n>(name: &str, properties: impl IntoIterator<Item = (&'n str, Self)>) -> Self {
        Self::new(Shape::Object(Arc::new(ObjectType::new(name, properties))), 0)
    }

    /// An object type whose fields have exactly these names.
    pub fn object_unescaped<'n>(name: &str, fields: impl IntoIterator<Item = (&'n str, Self)>) -> Self {
        let fields =
            fields.into_iter().map(|(name, schema)| Field { name: name.into(), property: name.into(), schema });
        Self::new(Shape::Object(Arc::new(ObjectType::with_fields(name, fields.collect()))), 0)
    }

    /// The static type.
    pub fn ty(&self) -> Type {
        match &self.shape {
            Shape::Dyn | Shape::IntOrString => Type::Dyn,
            Shape::Bool => Type::Bool,
            Shape::Int => Type::Int,
            Shape::Double => Type::Double,
            Shape::String => Type::String,
            Shape::Bytes => Type::Bytes,
            Shape::Duration => Type::Duration,
            Shape::Date | Shape::DateTime => Type::Timestamp,
            Shape::List(element, _) => Type::list(element.ty()),
            Shape::Map(value) => Type::map(Type::String, value.ty()),
            Shape::Object(object) => Type::Object(object.clone()),
            Shape::Optional(value) => Type::optional(value.ty()),
            Shape::Of(ty) => ty.clone(),
        }
    }
}

impl From<Shape> for Schema {
    fn from(shape: Shape) -> Self {
        Self { shape, max_size: u64::MAX }
    }
}

impl From<Type> for Schema {
    fn from(ty: Type) -> Self {
        Shape::Of(ty).into()
    }
}

/// A field of an [`ObjectType`].
#[derive(Clone, Debug)]
pub struct Field {
    /// The name in expressions.
    pub name: Box<str>,
    /// The name in JSON.
    pub property: Box<str>,
    /// The declared type.
    pub schema: Schema,
}

/// A named type with fields. Two object types are the same if their names are.
#[derive(Debug)]
pub struct ObjectType {
    name: Box<str>,
    /// Sorted by name.
    fields: Vec<Field>,
    /// Whether every field exists, with the type `dyn`.
    pub(crate) open: bool,
}

impl ObjectType {
    /// A type with these properties, given by their JSON names. Each becomes a field under its [escaped](escape) name, and
    /// a reserved word also under its own. Expressions cannot select a property whose name cannot be escaped.
    pub fn new<'n>(name: &str, properties: impl IntoIterator<Item = (&'n str, Schema)>) -> Self {
        let mut fields = Vec::new();
        for (property, schema) in properties {
            if RESERVED.contains(&property) {
                fields.push(Field { name: property.into(), property: property.into(), schema: schema.clone() });
            }
            if let Some(name) = escape(property) {
                fields.push(Field { name: name.into(), property: property.into(), schema });
            }
        }
        Self::with_fields(name, fields)
    }

    fn with_fields(name: &str, mut fields: Vec<Field>) -> Self {
        fields.sort_by(|a, b| a.name.cmp(&b.name));
        Self { name: name.into(), fields, open: false }
    }

    /// A type that has every field, such as `Object.spec`.
    pub(crate) fn open(name: &str) -> Self {
        Self { name: name.into(), fields: Vec::new(), open: true }
    }

    /// The name of the type.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The field with this name in expressions.
    pub fn field(&self, name: &str) -> Option<&Field> {
        Some(&self.fields[self.fields.binary_search_by(|field| (*field.name).cmp(name)).ok()?])
    }

    /// The field with this name in JSON.
    pub fn property(&self, property: &str) -> Option<&Field> {
        let plain = self.field(property).filter(|field| *field.property == *property);
        plain.or_else(|| self.field(&escape(property)?))
    }

    /// All fields, sorted by name.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }
}

impl PartialEq for ObjectType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The identifier for a property name, by Kubernetes' rules: `x-y` is `x__dash__y`. `None` if it has none.
pub fn escape(property: &str) -> Option<Cow<'_, str>> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-/".contains(&byte);
    if property.bytes().next()?.is_ascii_digit() || !property.bytes().all(is_allowed) {
        return None;
    }
    if RESERVED.contains(&property) {
        return Some(format!("__{property}__").into());
    }
    if !property.contains(['.', '-', '/']) && !property.contains("__") {
        return Some(property.into());
    }
    let escaped = property.replace("__", "__underscores__");
    Some(escaped.replace('.', "__dot__").replace('-', "__dash__").replace('/', "__slash__").into())
}
