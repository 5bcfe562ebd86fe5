//! Which rule takes a request, and what filters do to it.

use super::*;

/// Rules from pairs of a list of matches and a Service.
fn rules(rules: &[(&str, &str)]) -> String {
    let rule =
        |(matches, to): &(&str, &str)| format!("{{matches: [{matches}], backendRefs: [{{name: {to}, port: 80}}]}}");
    rules.iter().map(rule).collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn the_most_specific_match_wins() {
    let case = Case::of_rules(&rules(&[
        ("{}", "root"),
        ("{path: {value: /shop/}}, {path: {value: /store}}", "shop"),
        ("{path: {value: /shop/cart}}", "cart"),
        ("{path: {type: Exact, value: /shop}}", "exact"),
        ("{path: {type: RegularExpression, value: '/shop/[0-9]+'}}", "item"),
        ("{queryParams: [{name: page, value: '1'}]}", "query"),
        ("{headers: [{name: Tier, value: gold}, {name: tier, value: ignored}]}", "gold"),
        ("{headers: [{name: tier, value: gold}, {name: zone, type: RegularExpression, value: 'eu-.'}]}", "both"),
        ("{method: DELETE}", "method"),
        ("{path: {value: /store}}", "later"),
    ]));
    let cases = "
        a.test/ -> root
        a.test/shopping -> root
        a.test/Shop -> root
        a.test/shop -> exact
        a.test/shop/ -> shop
        a.test/store/x -> shop
        a.test/shop/cart/1 -> cart
        a.test/shop/12 -> item
        a.test/shop/12x -> shop
        a.test/?page=1 -> query
        a.test/?Page=1 -> root
        a.test/?page=1 TIER=gold -> gold
        a.test/ tier=Gold -> root
        a.test/ tier=gold zone=eu-1 -> both
        a.test/ tier=gold zone=eu-12 -> gold
        DELETE a.test/ tier=gold zone=eu-1 -> method
        DELETE a.test/store -> shop";
    case.serves(cases).await;
}

#[tokio::test]
async fn hostnames_intersect_and_listeners_are_isolated() {
    let listeners = "listeners: [
        {name: any, port: 80, protocol: HTTP},
        {name: wild, port: 80, protocol: HTTP, hostname: '*.w.test'},
        {name: one, port: 80, protocol: HTTP, hostname: one.w.test},
        {name: empty, port: 80, protocol: HTTP, hostname: empty.w.test}]";
    let on = |name: &str, listener: &str, hosts: &str| {
        route("a", name, &format!("hostnames: [{hosts}], parentRefs: [{{name: gw, sectionName: {listener}}}]"))
    };
    let partial = format!(
        "{{kind: HTTPRoute, metadata: {{name: part}}, spec: {{hostnames: [part.w.test], rules: [{}]}}}}",
        rules(&[("{path: {value: /part}}", "part")])
    );
    let routes = [
        on("older", "any", "a.test, taken.w.test"),
        on("newer", "any", "a.test, '*.b.test'"),
        on("wild", "wild", ""),
        on("narrow", "wild", "'*.n.w.test', outside.test"),
        on("wide", "one", "'*.test'"),
        partial,
    ];
    let cases = "
        a.test/ -> older
        x.y.b.test/ -> newer
        b.test/ -> 404
        taken.w.test/ -> wild
        x.y.w.test/ -> wild
        w.test/ -> 404
        x.n.w.test/ -> narrow
        outside.test/ -> 404
        one.w.test:80/ -> wide
        empty.w.test/ -> 404
        part.w.test/part -> part
        part.w.test/other -> wild";
    Case::new(listeners, &routes.concat()).serves(cases).await;
}

#[tokio::test]
async fn weights_divide_requests_and_an_invalid_backend_keeps_its_share() {
    let case = Case::of_rules(
        "{backendRefs: [{name: most, port: 80, weight: 7}, {name: missing, port: 80, weight: 3}, {name: none, port: 80, weight: 0}]},
         {matches: [{path: {value: /zero}}], backendRefs: [{name: none, port: 80, weight: 0}]},
         {matches: [{path: {value: /empty}}]}",
    );
    let served = case.served().await;
    assert!((65..=75).contains(&served.share("a.test/", "most").await));
    assert!((25..=35).contains(&served.share("a.test/", "500").await));
    served.expect("a.test/zero -> 500\n a.test/empty -> 500").await;
}

#[tokio::test]
async fn filters_redirect_and_rewrite() {
    let rule = |path: &str, filter: String, more: &str| {
        format!("{{matches: [{{path: {{value: {path}}}}}], filters: [{filter}], {more}}},")
    };
    let redirect =
        |path: &str, fields: &str| rule(path, format!("{{type: RequestRedirect, requestRedirect: {{{fields}}}}}"), "");
    let rewrite = |path: &str, fields: &str| {
        rule(path, format!("{{type: URLRewrite, urlRewrite: {{{fields}}}}}"), "backendRefs: [{name: web, port: 80}]")
    };
    let rules = [
        redirect("/host", "hostname: b.test"),
        redirect("/scheme", "scheme: https, statusCode: 301"),
        redirect("/port", "scheme: https, port: 8443, statusCode: 308"),
        redirect("/full", "port: 80, path: {type: ReplaceFullPath, replaceFullPath: /new}"),
        redirect("/prefix", "port: 80, path: {type: ReplacePrefixMatch, replacePrefixMatch: /new/}"),
        rewrite("/strip", "path: {type: ReplacePrefixMatch, replacePrefixMatch: /}"),
        rewrite("/swap/", "path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}"),
        rewrite("/whole", "hostname: inner.test, path: {type: ReplaceFullPath, replaceFullPath: /one}"),
    ];
    let cases = "
        a.test/host/x?q=1 -> 302 http://b.test:LISTENER/host/x?q=1
        a.test/scheme -> 301 https://a.test/scheme
        a.test/port -> 308 https://a.test:8443/port
        a.test/full/x -> 302 http://a.test/new
        a.test/prefix/x -> 302 http://a.test/new/x
        a.test/strip -> web /
        a.test/strip/x?q=1 -> web /x?q=1
        a.test/swap -> web /new
        a.test/swap/x/ -> web /new/x/
        a.test/whole/x -> web /one";
    let served = Case::of_rules(&rules.concat()).served().await;
    served.expect(cases).await;
    assert!(served.send("a.test/whole").await.contains("saw host: inner.test\n"));
}

#[tokio::test]
async fn filters_change_headers() {
    let case = Case::of_rules(
        "{filters: [
            {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Set, value: new}], add: [{name: x-add, value: second}], remove: [X-Gone]}},
            {type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: x-out, value: out}]}},
            {type: CORS, cors: {allowOrigins: ['https://o.test']}}],
          timeouts: {request: 1m30s, backendRequest: 0s},
          backendRefs: [{name: web, port: 80, filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-to, value: web}]}}]}]}",
    );
    assert!(json!(case.output.configuration.table).to_string().contains(r#""request":90000"#));
    let response = case.served().await.send("a.test/ x-set=old x-add=first x-gone=here origin=https://o.test").await;
    for line in ["saw x-set: new", "first", "second", "saw x-to: web", "x-out: out", "allow-origin: https://o.test"] {
        assert!(response.contains(line), "{line}: {response}");
    }
    assert!(!response.contains("x-gone") && !response.contains("x-set: old"), "{response}");
}

#[tokio::test]
async fn grpc_calls_are_matched_by_service_method_and_header() {
    let rules = rules(&[
        ("{method: {method: Ping}}", "ping"),
        ("{method: {service: shop.Cart}}", "cart"),
        ("{method: {service: shop.Cart, method: Add}}", "add"),
        ("{method: {service: shop.Cart, method: Add}, headers: [{name: version, value: two}]}", "two"),
        ("{method: {type: RegularExpression, service: 'admin[.].*'}}", "admin"),
    ]);
    let case = Case::new(HTTP, &format!("{{kind: GRPCRoute, metadata: {{name: calls}}, spec: {{rules: [{rules}]}}}}"));
    let cases = "
        a.test/shop.Cart/Add -> add
        a.test/shop.Cart/Add version=two -> two
        a.test/shop.Cart/Ping -> cart
        a.test/shop.Carts/Ping -> ping
        a.test/admin.Users/List -> admin
        a.test/shop.Carts/Add -> 404";
    let served = case.served().await;
    served.expect(cases).await;
    assert!(served.send("a.test/shop.Cart/Add").await.contains("\nHTTP/2.0\n"));
}
