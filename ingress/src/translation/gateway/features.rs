//! The features of Gateway API that a built-in class reports. The API's conformance tests of each one pass.

/// By the resource that they need, beside GatewayClass and Gateway.
const FEATURES: &[(&str, &str)] = &[
    ("backendtlspolicies", "BackendTLSPolicy BackendTLSPolicySANValidation GatewayBackendClientCertificate"),
    (
        "gateways",
        "Gateway GatewayAddressEmpty GatewayFrontendClientCertificateValidation \
         GatewayFrontendClientCertificateValidationInsecureFallback GatewayHTTPListenerIsolation \
         GatewayHTTPSListenerDetectMisdirectedRequests GatewayInfrastructurePropagation GatewayPort8080 \
         GatewayStaticAddresses",
    ),
    ("grpcroutes", "GRPCRoute GRPCRouteNamedRouteRule"),
    (
        "httproutes",
        "HTTPRoute HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode \
         HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification \
         HTTPRouteBackendTimeout HTTPRouteCORS HTTPRouteDestinationPortMatching HTTPRouteHostRewrite \
         HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect \
         HTTPRoutePathRewrite HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror \
         HTTPRouteRequestMultipleMirrors HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout \
         HTTPRouteResponseHeaderModification HTTPRouteSchemeRedirect",
    ),
    ("listenersets", "ListenerSet"),
    ("referencegrants", "ReferenceGrant"),
    ("tcproutes", "TCPRoute"),
    ("tlsroutes", "TLSRoute TLSRouteModeMixed TLSRouteModeTerminate"),
    ("udproutes", "UDPRoute"),
];

/// The sorted names for `status.supportedFeatures`, given the plurals of the resources that are served.
pub fn supported_features(is_served: impl Fn(&str) -> bool) -> Vec<&'static str> {
    let served = FEATURES.iter().filter(|(plural, _)| is_served(plural));
    let mut names: Vec<&str> = served.flat_map(|(_, names)| names.split(' ')).collect();
    names.sort_unstable();
    names
}
