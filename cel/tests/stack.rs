//! The deepest expressions and values fit on the stack. These are no unit tests, because those are compiled without
//! optimisation and have much larger frames than the product.

use cel::{Activation, Arena, Environment, Error, ErrorKind, Program, Schema, Shape, Value, limits};

/// Runs a test on half the stack that the API server's threads have.
fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).expect("a thread").join().expect("the test passes");
}

fn nested(open: &str, core: &str, close: &str, levels: usize) -> String {
    [open.repeat(levels), core.to_owned(), close.repeat(levels)].concat()
}

/// The boolean result of an expression, or its error, as text.
fn run(source: &str) -> String {
    match Environment::new().with_mutation().compile(source) {
        Ok(program) => {
            let result = program.evaluate(&Arena::new(), &[], limits::EXPRESSION_COST).result.and_then(Value::as_bool);
            result.map_or_else(|error| error.to_string(), |value| value.to_string())
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_deepest_expressions_fit_on_the_stack() {
    on_small_stack(|| {
        let forms = [
            ("(", "true", ")"),
            ("dyn(", "true", ")"),
            ("true && (", "true", ")"),
            ("false ? false : ", "true", ""),
            ("[1].all(x, ", "true", ")"),
            ("{1: 1}.exists(k, v, ", "true", ")"),
            ("{true: true}[", "true", "]"),
            ("", "true", " == true"),
        ];
        for (open, core, close) in forms {
            assert_eq!(run(&nested(open, core, close, 245)), "true", "{open}{close}");
            let error = run(&nested(open, core, close, 4_000));
            assert!(error.ends_with("limit exceeded: 250") || error.ends_with("recursion depth exceeded"), "{error}");
        }
        for (open, close) in [("[", "]"), ("{'a': ", "}"), ("Object{a: ", "}"), ("optional.of(", ")")] {
            // The checker grants steps by the length of the source, and deep types take many.
            let deep = nested(open, "1u", close, 245) + &" ".repeat(20_000);
            assert_eq!(run(&format!("{deep} == {deep}")), "true");
        }
    });
}

#[test]
fn chains_of_lazy_variables_and_deep_values_end() {
    struct Endless<'a>(&'a Arena, &'a Program, &'a Schema);
    impl<'a> Activation<'a> for Endless<'a> {
        fn variable(&self, _: usize) -> Result<Value<'a>, Error> {
            Ok(Value::lazy(self.2))
        }

        fn lazy(&self, _: &str) -> Result<Value<'a>, Error> {
            self.1.evaluate(self.0, self, limits::EXPRESSION_COST).result
        }
    }
    on_small_stack(|| {
        let schema = Schema::object("Variables", [("a", Shape::Bool.into())]);
        let environment = Environment::new().variable("variables", schema.clone());
        let sources =
            ["variables.a || true", "variables == variables", &nested("{1: 1}.all(x, ", "variables.a", ")", 240)];
        let wrap = format!(".map(x, dyn({}))", nested("{'a': ", "x", "}", 15)).repeat(16);
        let buried = format!("[dyn(variables)]{wrap}.all(x, x == x)");
        let both = nested("{1: 1}.all(y, ", &buried, ")", 210);
        for source in sources.into_iter().chain([&*buried, &*both]) {
            let (arena, program) = (Arena::new(), environment.compile(source).unwrap());
            let error = Endless(&arena, &program, &schema).lazy("a").unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Limit, "{error}");
        }
        let wrap = format!(".map(x, dyn({}))", nested("{'a': ", "x", "}", 100));
        let deep = nested("[1].all(y, ", &format!("[dyn(1)]{}.all(x, x == x)", wrap.repeat(20)), ")", 100);
        assert_eq!(run(&deep), "operation cancelled: a value is nested too deeply");
    });
}
